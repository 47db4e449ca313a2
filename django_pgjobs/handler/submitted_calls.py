"""Let a call that a handler submits to a thread pool enqueue with its job's tenant and tags."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from .context import JobContext, running_job

_submitter: ContextVar[JobContext | None] = ContextVar("pgjobs_submitter", default=None)


def call_for_job(job: JobContext, call: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Make a call that ``job`` has submitted to a thread pool, with it as the ``parent_job``.

    It isn't the ``running_job``, because the call must not be stopped or refused with the attempt.
    """
    token = _submitter.set(job)
    try:
        return call(*args, **kwargs)
    finally:
        _submitter.reset(token)


def parent_job() -> JobContext | None:
    """Return the job whose tenant and tags an enqueue in this thread or task inherits, if any."""
    if (job := running_job()) is not None:
        return job
    job = _submitter.get()
    # A call that outlives its handler may be a loop that serves other jobs.
    return None if job is None or job._has_ended else job  # noqa: SLF001
