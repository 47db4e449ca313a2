"""Advice for common mistakes in a call of ``enqueue()`` or its siblings."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from functools import wraps
from typing import ParamSpec, TypeVar

from django.core.exceptions import SynchronousOnlyOperation

from ...definitions.attempts.context import running_job
from ...store.enqueue import NewJob

P = ParamSpec("P")
R = TypeVar("R")

logger = logging.getLogger("django_pgjobs")


def sync_only(alternative: str = "") -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Name a function's async ``alternative`` in Django's error for a call from async code."""

    def decorate(function: Callable[P, R]) -> Callable[P, R]:
        name = function.__name__
        fix = alternative or f"sync_to_async({name})"

        @wraps(function)
        def call(*args: P.args, **kwargs: P.kwargs) -> R:
            try:
                return function(*args, **kwargs)
            except SynchronousOnlyOperation as error:
                # Drop the advice of an inner call.
                message = str(error).partition("\n")[0]
                error.args = (f"{message}\nIn async code, await {fix}() instead of {name}().",)
                raise

        return call

    return decorate


def warn_if_absorbed(enqueued: Iterable[tuple[NewJob, int]]) -> None:
    """Warn if a handler got its own id back from an enqueue, unless it asked for that."""
    if (running := running_job()) is None:
        return
    for job, job_id in enqueued:
        policy = job.key_policy
        if job_id == running.id and (policy is None or policy.if_started == "enqueue"):
            logger.warning(
                "Job %d (%s) enqueued a job with its own unique key, so nothing was enqueued. "
                "To run again later, raise Snooze(delay)%s.",
                job_id,
                job.job_name,
                ""
                if policy
                else ", or have the handler call using(replace=True). See also UNIQUE_NEXT_RUN",
            )
            return
