"""Run one attempt without a worker."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs.conf import get_settings
from django_pgjobs.store.finish import Success
from django_pgjobs.worker.run.execution import Execution
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch

#: Shared, because each has a thread that wakes every second until it is stopped.
WATCH = DeadlineWatch()


def run_attempt(attempt, registry, watch=WATCH, **options):
    """Run an attempt in this thread, and return its outcome without recording it."""
    options.setdefault("grace", timedelta(seconds=10))
    Execution(registry=registry, watch=watch, **options).run(attempt)
    return attempt.outcome


def success_of(job_id, fence_token, result):
    """Return the outcome of a handler that has done all of its work."""
    return Success(
        job_id, fence_token, result, overrides_cancellation=get_settings().exact_outcomes
    )
