"""Why a worker stops, which is also its exit code."""

from __future__ import annotations

import threading
from datetime import timedelta
from functools import partial
from types import SimpleNamespace

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.models import CompletedJob
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import Success, UnsuccessfulEnding
from django_pgjobs.worker.options import WorkerOptions
from django_pgjobs.worker.watchdog import VitalThread
from django_pgjobs.worker.worker import ExitReason, Worker
from tests import factories
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.attempts import new_attempt
from tests.worker.in_process import die
from tests.worker.options import worker_options
from tests.worker.registries import registry_of


@pytest.fixture
def start(tables, settings, monkeypatch, background):
    """Return a function that starts a worker for one job. It returns that, and its result."""
    settings.PGJOBS = {"POLL_INTERVAL": 0.05}
    for module in ("worker", "watchdog"):
        monkeypatch.setattr(f"django_pgjobs.worker.{module}.CHECK_EVERY", 0.01)
    workers = []

    def start(handler, *, until_empty=False):
        factories.pending_job(job_name=handler.__name__, max_attempts=1)
        options = WorkerOptions(
            queues={"default": 1},
            is_strict=False,
            concurrency=1,
            async_concurrency=1,
            until_empty=until_empty,
            settings=get_settings(),
        )
        workers.append(worker := Worker(options, registry_of(handler)))
        return worker, background(worker.run)

    yield start
    for worker in workers:
        worker.stop()


@pytest.fixture
def busy(start):
    """Return a worker whose only thread runs a job until ``released`` is set."""
    started, released = threading.Event(), threading.Event()

    def pay(context):
        started.set()
        released.wait(PATIENCE)
        return context.is_stopping

    worker, reason = start(pay)
    assert started.wait(PATIENCE)
    yield SimpleNamespace(
        worker=worker,
        database_worker=worker._database_workers[0],
        reason=reason,
        released=released,
    )
    released.set()


def exhaust():
    raise MemoryError


async def aexhaust():
    raise MemoryError


def kill_vital_thread():
    (thread := VitalThread(die, name="pgjobs-test")).start()
    thread.join()


@pytest.mark.parametrize(
    ("handler", "expected"),
    [
        (die, ExitReason.JOBS_DIED),
        (exhaust, ExitReason.EXHAUSTED),
        (aexhaust, ExitReason.EXHAUSTED),
        (kill_vital_thread, ExitReason.FAILED),
    ],
)
def test_a_worker_that_runs_until_empty_reports_what_went_wrong(start, handler, expected):
    worker, reason = start(handler, until_empty=True)

    assert reason.result(PATIENCE) is expected
    # Only a requested stop excuses the jobs of a worker that is then killed.
    assert worker._is_told_to_stop() is (handler is die)


def test_a_dead_job_does_not_change_the_exit_code_of_an_ordinary_worker(start):
    worker, reason = start(die)
    wait_until(CompletedJob.objects.exists, "the job dies")

    worker.stop()

    assert reason.result(PATIENCE) is ExitReason.ASKED


def test_an_isolated_worker_stops_and_records_what_it_can(busy):
    busy.worker._stop_as_isolated()
    assert busy.worker.has_unfinished_handlers
    busy.released.set()

    assert busy.reason.result(PATIENCE) is ExitReason.ISOLATED
    assert CompletedJob.objects.get().status == "completed"


def test_an_operator_can_resume_a_drained_worker_unless_it_has_to_restart(busy):
    worker = busy.worker
    # This keeps the heartbeat from reporting meanwhile.
    with worker._round_robin.changed:
        for is_drained in (True, False):
            worker._set_draining(busy.database_worker, is_drained)
            assert worker._capacity.is_draining is is_drained

    worker._plan_restart()
    worker._set_draining(busy.database_worker, is_drained=False)

    assert worker._capacity.is_draining


def test_a_restart_requeues_prefetched_jobs_and_waits_for_the_running_ones(busy, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.worker.MAX_PREFETCH_WAIT", 0)
    busy.worker._plan_restart()
    assert not any(one.may_start for one in busy.database_worker.in_flight.all())
    # Two rounds of checks, between which the worker decides whether to stop.
    for _ in range(2):
        busy.worker._submit([prefetched := new_attempt()])
        assert wait_until(partial(getattr, prefetched, "outcome"), "it ends").delay == timedelta(0)
    busy.released.set()

    assert busy.reason.result(PATIENCE) is ExitReason.STUCK
    assert CompletedJob.objects.get().result is False


def test_a_restart_does_not_wait_forever(busy, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.worker._RESTART_WITHIN", 0)

    busy.worker._plan_restart()

    wait_until(lambda: busy.worker.is_stopping, "the worker stops", patience=PATIENCE / 2)


def test_the_exit_codes_are_stable():
    codes = {"ASKED": 0, "ISOLATED": 1, "STUCK": 3, "FAILED": 4, "JOBS_DIED": 5, "EXHAUSTED": 6}

    assert {reason.name: reason.value for reason in ExitReason} == codes


@pytest.mark.parametrize("hung", ["claimer", "heartbeat", "finisher"])
def test_a_hung_thread_stops_the_worker_and_fails_its_liveness_probe(monkeypatch, caplog, hung):
    monkeypatch.setattr("django_pgjobs.worker.worker.CHECK_EVERY", 0)
    monkeypatch.setattr("django_pgjobs.worker.worker.vital_loops", probed := [])
    worker = Worker(worker_options(), registry_of(die))
    for name in {"claimer", "heartbeat", "finisher"} - {hung}:
        getattr(worker._database_workers[0], name)._note_waiting()

    assert worker._watch_until_exit_reason() is ExitReason.STUCK

    wait_until(lambda: f"thread=pgjobs-{hung}" in caplog.text, "the thread is named")
    assert len(probed) == 1


@pytest.mark.parametrize(
    ("outcome", "waits"),
    [
        (Success(1, 1, None), True),
        (UnsuccessfulEnding(id=1, fence_token=1, outcome=Outcome.FAILED), True),
        (UnsuccessfulEnding(id=1, fence_token=1, outcome=Outcome.RELEASED), False),
    ],
)
def test_an_isolated_worker_waits_to_record_a_job_that_ran_until_it_is_told_to_stop(
    outcome, waits
):
    worker, attempt = Worker(worker_options(), registry_of(die)), new_attempt()
    attempt.outcome = outcome
    worker._database_workers[0].in_flight.add([attempt])
    worker._stop_as_isolated()
    worker.stop()

    worker._shutdown._wait_for_database()

    assert worker._stops.empty() is waits


def test_another_stuck_thread_does_not_postpone_a_restart(monkeypatch):
    worker = Worker(worker_options(), registry_of(die))
    worker._plan_restart()
    planned = worker._restart_by
    monkeypatch.setattr("django_pgjobs.worker.worker.monotonic", lambda: planned)

    worker._plan_restart()

    assert worker._restart_by == planned
