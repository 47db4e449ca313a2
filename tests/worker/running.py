"""Run one attempt without a worker."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.worker.attempts import AttemptsInFlight
from django_pgjobs.worker.capacity import PoolLoad
from django_pgjobs.worker.run.execution import Execution
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests.worker.finishing import claim, write

#: Shared, because each has a thread that wakes every second until it is stopped.
WATCH = DeadlineWatch()


def run_attempt(attempt, registry, watch=WATCH, **options):
    """Run an attempt in this thread, and return its outcome without recording it."""
    options.setdefault("grace", timedelta(seconds=10))
    Execution(registry=registry, watch=watch, **options).run(attempt)
    return attempt.outcome


def success_of(job_id, fence_token, result):
    """Return the outcome of a handler that has done all of its work."""
    return Success(job_id, fence_token, result, overrides_cancellation=True)


def call_handler(attempt):
    return run_attempt(attempt, registry)


@pytest.fixture
def run(connect, declare):
    """Return a function that runs a handler's job to its end, and lists its failed outcomes."""
    session = connect()

    def run(handler, **options):
        declare(name="tests.excused", **{"max_attempts": 2, **options})(handler).enqueue()
        with ThreadPoolExecutor(1) as thread:
            for _ in range(20):
                if ActiveJob.objects.update(status="pending"):
                    attempt = claim(session)
                    outcome = thread.submit(run_attempt, attempt, registry).result()
                    write(AttemptsInFlight({"threads": PoolLoad(1)}), [(attempt, outcome)])
        return list(JobAttempt.objects.order_by("claim").values_list("outcome", flat=True))

    return run
