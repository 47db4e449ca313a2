"""Under a backlog, successes wait for each other, unless something is waiting for them."""

from __future__ import annotations

import threading

import pytest

from django_pgjobs.models import ActiveJob, TenantConfig
from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.worker.finish import finisher
from tests.factories import pending_jobs
from tests.worker.finishing import ending_of
from tests.worker.job_mix import WorkerByName, mixed_registry, noop
from tests.worker.stepped import options_of, stepped_worker

__all__ = ["stepped_worker"]


class RecordingEvent(threading.Event):
    """Records the waits that would have blocked, and calls ``meanwhile`` in their place."""

    def __init__(self):
        super().__init__()
        self.timeouts = []
        self.meanwhile = lambda: None

    def wait(self, timeout=None):
        if not self.is_set():
            self.timeouts.append(timeout)
            self.meanwhile()


@pytest.fixture
def due():
    return RecordingEvent()


@pytest.fixture
def busy(stepped_worker, due):
    """Return a function that makes a worker with four threads, which claims up to 16 jobs."""

    def busy(backlog=16):
        pending_jobs(backlog, job_name="backfill")
        worker = stepped_worker(options_of(prefetch=True), mixed_registry(), WorkerByName)
        worker.database_worker.finisher._batcher._due = due
        worker.learn(backfill=0.024, mail=0.024, limited=0.024)
        worker.claim(1)
        return worker

    return busy


def submit(worker, attempts):
    for attempt in attempts:
        worker.database_worker.finisher.submit(attempt, Success(*attempt.key, None))


def record(worker, attempts):
    submit(worker, attempts)
    worker.database_worker.finisher.take_step()


def test_successes_within_20_ms_are_recorded_together(busy, due):
    worker = busy()
    due.meanwhile = lambda: submit(worker, worker.calls[1:5])

    record(worker, worker.calls[:1])

    assert due.timeouts == [0.02]
    assert ActiveJob.objects.count() == 16 - 5


@pytest.mark.parametrize("backlog", [1, 4])
def test_nothing_waits_without_prefetched_jobs(busy, due, backlog):
    worker = busy(backlog)
    record(worker, worker.calls[:1])

    assert due.timeouts == []


@pytest.mark.parametrize(("finished", "makes_room"), [(6, False), (7, True)])
def test_outcomes_that_make_room_for_a_claim_do_not_wait(busy, due, finished, makes_room):
    worker = busy()
    record(worker, worker.calls[:finished])

    assert bool(worker._capacity.room("default")) is makes_room
    assert bool(due.timeouts) is not makes_room


@pytest.mark.parametrize("kind", ["limit", "group", "cap", "single attempt", "express"])
def test_an_urgent_success_ends_the_wait(busy, due, declare, kind):
    options = {"group": {"group": "one"}, "cap": {"tenant": 7}}.get(kind, {})
    name = "limited" if kind == "limit" else "mail"
    job = declare(name=name, max_attempts=1 if kind == "single attempt" else 3)(noop)
    job.using(**options).enqueue()
    TenantConfig.objects.create(tenant_id=7, max_concurrent_jobs=1)
    worker = busy()
    (urgent,) = (attempt for attempt in worker.calls if attempt.job.job_name == name)
    urgent.is_express = kind == "express"

    submit(worker, [next(attempt for attempt in worker.calls if attempt is not urgent)])
    assert not due.is_set()
    record(worker, [urgent])

    assert due.timeouts == []


def test_enough_outcomes_do_not_wait_for_more(busy, due, monkeypatch):
    monkeypatch.setattr(finisher, "ENOUGH", 3)
    worker = busy()
    record(worker, worker.calls[:3])

    assert due.timeouts == []


def test_a_failure_does_not_wait(busy, due):
    worker = busy()
    worker.database_worker.finisher.submit(worker.calls[0], ending_of(worker.calls[0]))

    assert due.is_set()


def test_nothing_waits_for_a_second_after_a_link_of_a_chain(busy, due, declare):
    mail = declare(name="mail")(noop)
    mail.using(after=mail.using(priority=1).enqueue()).enqueue()
    worker = busy()
    record(worker, worker.calls[:1])
    due.timeouts.clear()

    record(worker, worker.calls[1:2])
    assert due.timeouts == []

    worker.clock.now += 1
    record(worker, worker.calls[2:3])
    assert len(due.timeouts) == 1


def test_the_rest_of_a_full_batch_does_not_wait_again(busy, due, monkeypatch):
    monkeypatch.setattr(finisher, "BATCH", 2)
    worker = busy()
    record(worker, worker.calls[:3])
    worker.database_worker.finisher.take_step()

    assert len(due.timeouts) == 1


def test_a_shutdown_ends_the_wait(busy, due):
    worker = busy()
    has_ended = []
    is_waiting = threading.Event()

    def wait_for_the_stop():
        is_waiting.set()
        has_ended.append(threading.Event.wait(due, 30))

    due.meanwhile = wait_for_the_stop
    submit(worker, worker.calls[:1])
    worker.database_worker.finisher.start()
    is_waiting.wait(30)
    worker.database_worker.finisher.stop(timeout=60)

    assert has_ended == [True]
    assert ActiveJob.objects.count() == 16 - 1
