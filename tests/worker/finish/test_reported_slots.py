"""A late queue is blamed on free slots only if its worker leaves them free."""

from __future__ import annotations

import pytest

from django_pgjobs.models import JobWorker
from django_pgjobs.monitoring.diagnosis import diagnose
from tests.factories import pending_jobs
from tests.monitoring.backlogs import ago, problems_of
from tests.worker.stepped import options_of, stepped_worker
from tests.worker.turns import registry_of

__all__ = ["stepped_worker"]

BUSY = "Start more workers"
HUNG = "hung worker"


@pytest.fixture
def backlog(tables):
    return pending_jobs(12, scheduled_at=ago())


@pytest.fixture
def worker(stepped_worker, backlog):
    """Return a worker with four slots, which has sent its first heartbeat but claimed nothing."""
    worker = stepped_worker(options_of(), registry_of())
    # The heartbeat doesn't wait between its steps.
    worker.database_worker.heartbeat._listener = None
    worker.database_worker.heartbeat._stopping.set()
    worker.database_worker.heartbeat._step()
    return worker


def finish(worker, attempts):
    for attempt in attempts:
        worker.finish(attempt)


def advice(connection):
    (problem,) = [one for one in problems_of(connection) if one.key == "queue:default"]
    return problem.detail


def test_a_worker_that_fills_up_says_so_before_its_next_heartbeat(worker, connection, backlog):
    attempts = worker.claim()
    worker.database_worker.heartbeat._step()
    finish(worker, attempts)

    assert BUSY in advice(connection)
    assert "busy" in diagnose(backlog[-1].pk).reasons[-1]


def test_slots_between_two_jobs_are_not_reported_as_free(worker, connection, backlog):
    for attempt in worker.claim():
        finish(worker, [attempt])
        worker.clock.now += 0.4

    worker.database_worker.heartbeat.beat()

    assert BUSY in advice(connection)
    assert "busy" in diagnose(backlog[-1].pk).reasons[-1]


def test_a_worker_that_never_claims_is_named(worker, connection):
    assert HUNG in advice(connection)


def test_a_worker_that_has_stopped_claiming_is_named_at_its_next_heartbeat(worker, connection):
    attempts = worker.claim()
    worker.database_worker.heartbeat._step()
    finish(worker, attempts)

    worker.clock.now += 15
    worker.database_worker.heartbeat._step()

    assert HUNG in advice(connection)


def test_a_worker_that_stays_busy_sends_no_further_heartbeats(worker):
    attempts = worker.claim()
    worker.database_worker.heartbeat._step()
    seen_at = JobWorker.objects.get().heartbeat_at

    finish(worker, attempts)
    worker.database_worker.heartbeat._step()
    assert worker.claim()
    worker.database_worker.heartbeat._step()

    assert JobWorker.objects.get().heartbeat_at == seen_at


@pytest.mark.parametrize(("jobs", "beats"), [(1, False), (2, True)])
def test_half_of_the_slots_make_a_worker_busy(worker, jobs, beats):
    seen_at = JobWorker.objects.get().heartbeat_at

    worker._capacity.loads["threads"].add(["tests.noop"] * jobs)
    worker.database_worker.heartbeat._step()

    assert (JobWorker.objects.get().heartbeat_at > seen_at) is beats
