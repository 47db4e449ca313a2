"""A stepped worker that has learned to prefetch."""

from __future__ import annotations

import pytest

from django_pgjobs.store.finish.finishing import Success
from tests.factories import pending_job


def index(jobs): ...


@pytest.fixture
def worker(new_worker):
    """Return a worker with four slots, whose recent jobs were fast."""
    worker = new_worker(prefetch=True)
    worker._capacity.loads["threads"].run_time.note(0.0001)
    learn(worker, "mail", 0.0001)
    return worker


def claim(worker):
    worker.database_worker.order.note_refilled("default")
    worker.database_worker.claimer.prefer("default")
    return worker.claim()


def learn(worker, name, seconds):
    pending_job(job_name=name)
    claim(worker)
    (attempt,) = worker.database_worker.in_flight.all()
    attempt.seconds = seconds
    worker.database_worker.finisher.submit(attempt, Success(*attempt.key, None))
    worker.database_worker.finisher.take_step()
