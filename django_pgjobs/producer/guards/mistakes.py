"""Advice for common mistakes in a call of ``enqueue()`` or its siblings."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from functools import wraps
from threading import Lock, Thread
from typing import TYPE_CHECKING, ParamSpec, TypeVar

from django.conf import settings
from django.core.exceptions import SynchronousOnlyOperation
from django.db import connections
from django.db.models.functions import Now

from ...adapters.django_tests import is_test_run
from ...conf import get_settings
from ...definitions.registry import registry
from ...handler.context import running_job

if TYPE_CHECKING:
    from ...store.enqueue import NewJob

P = ParamSpec("P")
R = TypeVar("R")

logger = logging.getLogger("django_pgjobs")

#: Acquired, and never released, once this process has looked for a worker or runs one itself.
worker_check = Lock()

#: The name and handler of each job that ``warn_got_own_job`` has reported.
_warned_declarations: set[tuple[str, object]] = set()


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


def hint_if_no_worker() -> None:
    """With ``DEBUG``, warn once if no worker is running.

    A separate thread and connection run the query, so an error can't break the caller's
    transaction.
    """
    if settings.DEBUG and not is_test_run() and worker_check.acquire(blocking=False):
        with suppress(RuntimeError):
            thread = Thread(target=_warn_if_no_worker, args=[get_settings().database], daemon=True)
            thread.start()
            # The query may be waiting for a lock that the caller holds.
            thread.join(timeout=2)


def _warn_if_no_worker(db: str) -> None:
    with suppress(Exception), closing(connections[db]):
        from ...models import JobWorker  # noqa: PLC0415

        live = JobWorker.objects.filter(heartbeat_at__gt=Now() - get_settings().lease_duration)
        if not live.using(db).exists():
            logger.warning(
                "No worker is running, so jobs wait. Start manage.py pgjobs_worker, or celery "
                "worker for Celery tasks."
            )


def warn_if_got_own_job(enqueued: Iterable[tuple[NewJob, int]]) -> None:
    """Warn if a handler got its own id back from an enqueue, unless it asked for that."""
    if (running := running_job()) is None:
        return
    for job, job_id in enqueued:
        if job_id == running.id:
            warn_got_own_job(job, job_id)


def warn_got_own_job(job: NewJob, running_id: int) -> None:
    """Warn that a running job has enqueued its own unique key, and so got itself back.

    Each declared job is reported only once.
    """
    policy = job.key_policy
    if policy and policy.if_started != "enqueue":
        # The caller has asked for no second job.
        return
    definition = registry.peek(job.job_name)
    declaration = (job.job_name, definition.function if definition else None)
    if declaration in _warned_declarations:
        return
    _warned_declarations.add(declaration)
    advice = "To run again later, raise Snooze(delay)"
    if policy is None:
        advice += ", or have the handler call using(replace=True)"
    if policy is None or policy.replaces:
        advice += ". To let this enqueue start another run, pass using(allow_rerun=True)"
    logger.warning(
        "Job %d (%s) enqueued a job with its own unique key, so nothing was enqueued. %s. "
        "This is logged only once.",
        running_id,
        job.job_name,
        advice,
    )
