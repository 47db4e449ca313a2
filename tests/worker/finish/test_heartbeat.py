"""The heartbeat, step by step, without its thread."""

from __future__ import annotations

import math
import os
import socket
import threading
from datetime import timedelta
from random import Random
from types import SimpleNamespace

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.handler.context import StopReason
from django_pgjobs.handler.inspections import read_inspection
from django_pgjobs.models import ActiveJob, JobWorker
from django_pgjobs.operations import actions
from django_pgjobs.operations.actions.workers import drain_worker
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.store.run.hung_jobs import request_inspection
from django_pgjobs.worker.attempts import Attempt, AttemptsInFlight, build_context
from django_pgjobs.worker.capacity import PoolLoad
from django_pgjobs.worker.finish.heartbeat import Heartbeat
from django_pgjobs.worker.finish.measurements import Measurements
from django_pgjobs.worker.run.stacks import Snapshot
from tests import factories
from tests.factories import WORKER
from tests.store.calls import claim_jobs, complete
from tests.store.rows import select

pytestmark = pytest.mark.quick


@pytest.fixture
def in_flight():
    return AttemptsInFlight({"threads": PoolLoad(10)})


@pytest.fixture
def unwanted():
    """Return the attempts that the pools were told to interrupt."""
    return []


@pytest.fixture
def queues():
    return ["default"]


@pytest.fixture
def worker():
    """Return what the heartbeat and its worker tell each other."""
    return SimpleNamespace(drains=[], isolated=threading.Event(), stopping=threading.Event())


@pytest.fixture
def heartbeat(tables, in_flight, unwanted, queues, worker):
    session = Session("default", "pgjobs test")
    yield Heartbeat(
        session=session,
        worker_id=WORKER,
        in_flight=in_flight,
        lease=timedelta(minutes=5),
        interval=timedelta(seconds=30),
        check_interval=timedelta(seconds=1),
        queues=queues.copy,
        concurrency=10,
        slots=lambda queue: {"threads": 10},
        channel="wake",
        release="b41f9c2",
        measurements=Measurements(),
        on_drain=worker.drains.append,
        on_lost_or_cancelled=unwanted.append,
        on_isolation=worker.isolated.set,
        is_told_to_stop=worker.stopping.is_set,
        random=Random(1),
    )
    session.close()


@pytest.fixture
def attempt(connection, in_flight):
    """Return an attempt that has just been claimed."""
    factories.pending_job()
    (job,) = claim_jobs(connection).jobs
    attempt = Attempt(job, build_context(job, WORKER, threading.Event()), "threads")
    in_flight.add([attempt])
    return attempt


def test_progress_is_stored_with_its_job(heartbeat, attempt):
    heartbeat.report()
    assert ActiveJob.objects.get().progress is None

    attempt.context.progress(40, 100, "pages")
    heartbeat.report()

    assert ActiveJob.objects.get().progress == {"current": 40, "total": 100, "message": "pages"}


def test_progress_is_written_only_when_it_has_moved(heartbeat, attempt, connection):
    def row_version():
        return connection.execute("SELECT ctid FROM jobs_active").fetchone()

    attempt.context.progress(40)
    heartbeat.report()
    written = row_version()
    attempt.context.progress(40)
    heartbeat.report()
    assert row_version() == written

    attempt.context.progress(41)
    heartbeat.report()
    assert row_version() != written


def test_progress_of_a_locked_job_is_written_later(heartbeat, attempt, connect):
    attempt.context.progress(40)
    with connect() as other, other.transaction():
        other.execute("SELECT FROM jobs_active FOR UPDATE")
        heartbeat.report()
    assert ActiveJob.objects.get().progress is None

    heartbeat.report()

    assert ActiveJob.objects.get().progress == {"current": 40}


def test_the_heartbeat_reports_progress_however_rare_its_beats_are(heartbeat, attempt):
    heartbeat._beat_at = heartbeat._check_at = math.inf
    heartbeat._stopping.set()
    attempt.context.progress(40)

    heartbeat.take_step()

    assert ActiveJob.objects.get().progress == {"current": 40}


def test_a_lease_is_renewed_only_while_progress_moves(heartbeat, attempt, connection):
    def beat():
        connection.execute("UPDATE jobs_active SET lease_expires = now() + interval '1 minute'")
        heartbeat.beat()
        return ActiveJob.objects.get().lease_expires > factories.server_now() + timedelta(
            minutes=2
        )

    # It is waiting for a slot, so it has not started and cannot stall.
    was_renewed = [beat()]
    attempt.context.begin(None, timedelta(microseconds=1))
    was_renewed.append(beat())
    attempt.context.begin(None, timedelta(hours=1))
    was_renewed.append(beat())

    assert was_renewed == [True, False, True]


def test_the_second_check_learns_of_a_cancellation(heartbeat, attempt, unwanted):
    actions.cancel(None, [attempt.job.id], reason="enough")

    heartbeat.check()
    assert not attempt.context.is_cancelled
    heartbeat.check()

    assert attempt.context.is_cancelled
    assert not attempt.is_lost
    assert unwanted == [attempt]


def test_the_second_check_learns_of_a_loss(heartbeat, attempt, connection, unwanted):
    connection.execute("DELETE FROM jobs_active")

    heartbeat.check()
    heartbeat.check()

    assert attempt.is_lost
    assert attempt.context._stop_reason == StopReason.LEASE_LOST
    assert unwanted == [attempt]


@pytest.mark.parametrize("step", ["check", "beat"])
def test_a_success_that_the_handler_has_recorded_is_no_loss(heartbeat, attempt, connection, step):
    """An atomic job commits it before the worker hears of it."""
    heartbeat.check()
    complete(connection, attempt.job)

    getattr(heartbeat, step)()

    assert not attempt.is_lost


def test_a_finished_attempt_is_not_checked(heartbeat, attempt, connection, unwanted):
    heartbeat.check()
    attempt.submit()
    connection.execute("DELETE FROM jobs_active")

    heartbeat.check()
    heartbeat.beat()

    assert not attempt.is_lost
    assert unwanted == []


def test_a_discovered_queue_is_recorded_before_the_next_beat_is_due(heartbeat, queues):
    heartbeat._stopping.set()  # So that a step does not wait for the next.
    heartbeat.take_step()
    queues.append("archive")

    heartbeat.take_step()

    assert JobWorker.objects.get().queues == ["default", "archive"]


def test_a_lease_is_renewed_until_the_outcome_is_written(heartbeat, attempt):
    ActiveJob.objects.update(lease_expires=(soon := factories.server_now() + timedelta(minutes=1)))
    attempt.submit()

    heartbeat.beat()

    assert ActiveJob.objects.get().lease_expires > soon


def test_handlers_are_interrupted_one_lease_after_the_last_beat(
    heartbeat, attempt, in_flight, unwanted, monkeypatch
):
    now = 10**9
    monkeypatch.setattr("django_pgjobs.worker.finish.heartbeat.monotonic", lambda: now)
    # A beat without attempts counts too.
    in_flight.remove([attempt])
    heartbeat.beat()
    in_flight.add([attempt])

    now += 299
    heartbeat._after_error()
    assert (attempt.is_lost, unwanted) == (False, [])

    now += 2
    heartbeat._after_error()
    assert attempt.is_lost
    assert (attempt.context._stop_reason, unwanted) == (StopReason.ISOLATED, [attempt])


def test_a_force_stop_is_told_from_a_lost_lease(heartbeat, attempt, unwanted):
    actions.force_stop(None, attempt.job.id)

    heartbeat.beat()

    assert (attempt.context._stop_reason, unwanted) == (StopReason.FORCE_STOP, [attempt])


def test_a_worker_stays_drained_after_a_server_crash_has_removed_its_row(heartbeat, worker):
    heartbeat.beat()
    drain_worker(None, WORKER)
    heartbeat.beat()
    JobWorker.objects.all().delete()

    heartbeat.beat()

    assert JobWorker.objects.get().is_draining
    assert worker.drains == [False, True, True]


def test_each_beat_records_the_workers_memory(heartbeat, monkeypatch):
    heartbeat.beat()
    monkeypatch.setattr("django_pgjobs.worker.finish.heartbeat.resident_bytes", lambda: 1234)

    heartbeat.beat()

    assert JobWorker.objects.get().memory_bytes == 1234


def test_the_worker_learns_that_it_is_isolated(heartbeat, worker, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.finish.heartbeat.monotonic", lambda: math.inf)

    heartbeat._after_error()

    assert worker.isolated.is_set()


def test_a_stop_signal_is_recorded_before_the_next_beat_is_due(heartbeat, worker, connection):
    heartbeat._stopping.set()
    heartbeat.take_step()
    worker.stopping.set()

    heartbeat.take_step()

    assert connection.execute("SELECT is_stopping FROM job_workers").fetchall() == [(True,)]


def test_a_worker_that_stops_removes_its_row_and_writes_its_measurements(heartbeat):
    heartbeat.beat()
    heartbeat._measurements.note_claim("default", [], 0.003)

    heartbeat._before_end()

    assert not JobWorker.objects.exists()
    assert select("kind", "job_statistics") == ["claim"]


def test_a_cancellation_is_noticed_between_beats(heartbeat, attempt):
    heartbeat.beat()
    heartbeat._beat_at = math.inf
    heartbeat._stopping.set()
    heartbeat.check()
    actions.cancel(None, [attempt.job.id])

    heartbeat.take_step()

    assert attempt.context.is_cancelled


def test_a_finished_attempt_is_not_interrupted(heartbeat, attempt, unwanted):
    actions.cancel(None, [attempt.job.id])
    attempt.submit()

    heartbeat.beat()

    assert unwanted == []


def test_an_error_makes_the_next_beat_due(heartbeat, worker):
    heartbeat._stopping.set()
    heartbeat.take_step()

    heartbeat._after_error()
    heartbeat.take_step()

    assert len(worker.drains) == 2


def test_a_stack_is_stored_only_while_it_is_requested(heartbeat, attempt, connection):
    for hours, is_stored in [(-1, False), (1, True)]:
        request_inspection(connection, attempt.job.id, duration=timedelta(hours=hours))

        heartbeat.beat()

        assert select("inspection IS NOT NULL", "jobs_active") == [is_stored]


def test_a_beat_describes_the_worker_and_writes_its_measurements(heartbeat, attempt):
    heartbeat._measurements.note_claim("default", [attempt.job], 0.003)

    heartbeat.beat()

    row = JobWorker.objects.get()
    assert (row.hostname, row.pid, row.release) == (socket.gethostname(), os.getpid(), "b41f9c2")
    assert (row.concurrency, row.running, row.slots) == (10, 1, {"default": {"threads": 10}})
    assert select("channel, is_stopping IS TRUE", "job_workers") == [("wake", False)]
    assert select("started", "queue_minutes") == [1]


def test_a_lock_on_the_workers_row_does_not_fail_a_beat(heartbeat, attempt, connection):
    heartbeat.beat()
    heartbeat._session.connection.execute("SET lock_timeout = '10ms'")
    ActiveJob.objects.update(lease_expires=(now := factories.server_now()))

    with connection.transaction():
        connection.execute("SELECT FROM job_workers FOR UPDATE")
        heartbeat.beat()

    assert ActiveJob.objects.get().lease_expires > now


def test_beats_checks_and_progress_each_have_their_own_interval(
    heartbeat, attempt, worker, monkeypatch
):
    def step_at(seconds):
        monkeypatch.setattr("django_pgjobs.worker.finish.heartbeat.monotonic", lambda: seconds)
        attempt.context.progress(seconds)
        heartbeat.take_step()
        return len(worker.drains), ActiveJob.objects.get().progress["current"]

    heartbeat._stopping.set()
    assert [step_at(seconds) for seconds in (0, 0.5, 1)] == [(1, 0), (1, 0), (1, 1)]
    ActiveJob.objects.update(cancel_requested=True)
    step_at(2)
    assert attempt.context.is_cancelled
    assert [step_at(seconds) for seconds in (29, 30)] == [(1, 29), (2, 30)]


def test_a_failed_inspection_does_not_prevent_the_next(
    heartbeat, attempt, in_flight, connection, settings
):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    factories.pending_job(tenant_id=7)
    (job,) = claim_jobs(connection).jobs
    in_flight.add(
        [other := Attempt(job, build_context(job, WORKER, threading.Event()), "threads")]
    )
    heartbeat._inspect = lambda one: {other: Snapshot([("jobs.py", 7, "pay")], "log")}[one]
    for one in (attempt, other):
        request_inspection(connection, one.job.id, duration=timedelta(hours=1))

    heartbeat.beat()

    found = read_inspection(ActiveJob.objects.get(id=job.id))
    assert (found.stack, found.log) == ('  File "jobs.py", line 7, in pay\n', "log")
