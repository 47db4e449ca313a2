"""What the reports of successful jobs cost a worker."""

from __future__ import annotations

import logging
from concurrent.futures import ThreadPoolExecutor
from math import inf
from types import SimpleNamespace

import pytest

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.files import FILE_MARK
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.handler.context import captured_log
from django_pgjobs.states import JobStatus, Outcome
from django_pgjobs.store.finish.finishing import (
    EndedJob,
    RecordedSuccess,
    Success,
    UnsuccessfulEnding,
)
from django_pgjobs.worker.finish.reports import ReportThread
from django_pgjobs.worker.run.log_capture import LogCapture
from tests.fixtures.workers import PATIENCE
from tests.worker.attempts import attempt_of
from tests.worker.running import run_attempt

STORED = EndedJob(7, JobStatus.COMPLETED, None)


@pytest.fixture
def finish(caplog):
    def handler():
        pass

    def finish():
        executor.submit(run_attempt, attempt := attempt_of(), registry).result()
        return attempt

    caplog.set_level(logging.INFO, "django_pgjobs.worker")
    registry = Registry()
    registry.add(JobDefinition(name="tests.job", function=handler))
    # Not in the test's own thread, whose database connections a job would clean up.
    with ThreadPoolExecutor(1) as executor:
        yield finish


def test_the_pools_pause_until_small_jobs_are_logged(finish, caplog):
    attempts, reports = [finish() for _ in range(1100)], ReportThread()
    reports.start()
    for attempt in attempts:
        reports.expect(attempt, attempt.outcome)
    had_room = reports.wait_for_room(0)

    for attempt in attempts:
        reports.submit(attempt, STORED)
    reports.stop(timeout=PATIENCE)

    assert not had_room
    assert reports.wait_for_room(0)
    assert sum(hasattr(record, "outcome") for record in caplog.records) == 1100


@pytest.mark.parametrize(("jobs", "size"), [(20, 20_000), (1, 20_000_000)])
def test_neither_a_few_medium_results_nor_a_huge_one_pause_the_pools(finish, jobs, size):
    attempts, reports = [finish() for _ in range(jobs)], ReportThread()
    reports.start()
    for attempt in attempts:
        reports.expect(attempt, Success(*attempt.key, "x" * size))
    has_room = reports.wait_for_room(0)
    reports.stop(timeout=PATIENCE)

    assert has_room


def test_a_report_is_not_added_to_the_log_that_is_already_stored(finish, caplog):
    attempt = finish()
    logging.getLogger().addHandler(capture := LogCapture(Registry(), "all"))
    attempt.report(STORED)
    capture.stop()

    assert "job completed" in caplog.text
    assert captured_log(attempt.context) is None


@pytest.fixture
def full(finish):
    """Return a report thread that has paused the pools, and the attempts that it expects."""
    attempts, reports = [finish() for _ in range(16)], ReportThread()
    reports.start()
    for attempt in attempts:
        reports.expect(attempt, Success(*attempt.key, "x" * 2**20))
    yield reports, attempts
    reports.stop(timeout=PATIENCE)


def test_a_lost_attempt_makes_room_without_a_report(full, monkeypatch):
    reports, attempts = full
    monkeypatch.setattr("django_pgjobs.worker.finish.reports.monotonic", lambda: 0)
    assert not reports.wait_for_room(0)

    reports.submit(attempts[0], None)

    assert reports.wait_for_room(0)


def test_stalled_reports_do_not_pause_the_pools_forever(full, monkeypatch):
    reports, _ = full
    monkeypatch.setattr("django_pgjobs.worker.finish.reports.monotonic", lambda: inf)

    assert reports.wait_for_room(0)


FAILURE = UnsuccessfulEnding(id=7, fence_token=99, outcome=Outcome.FAILED)


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=0)
    monkeypatch.setattr("django_pgjobs.worker.finish.reports.monotonic", lambda: clock.now)
    return clock


@pytest.fixture
def reports(clock):
    reports = ReportThread()
    reports.start()
    yield reports
    reports.stop(timeout=PATIENCE)


def expect(reports, count, outcome=FAILURE, *, payload="{}", started_at=0.0, is_chunk=False):
    attempts = [attempt_of(payload) for _ in range(count)]
    for attempt in attempts:
        attempt.started_at, attempt.chunk = started_at, attempts if is_chunk else ()
        reports.expect(attempt, outcome)
    return attempts


@pytest.mark.parametrize(
    ("outcome", "payload"),
    [
        (FAILURE, "{}"),
        (Success(7, 99, None), FILE_MARK),
        (Success(7, 99, None), "x" * 2**20),
        (RecordedSuccess(7, 99), "x" * 2**20),
    ],
    ids=["traceback", "file", "arguments", "atomic"],
)
def test_large_attempts_pause_the_pools_only_if_they_have_run(reports, outcome, payload):
    expect(reports, 16, outcome, payload=payload, started_at=None)
    assert reports.wait_for_room(0)

    expect(reports, 16, outcome, payload=payload)
    assert not reports.wait_for_room(0)


def test_a_chunk_counts_once_until_its_last_job_is_reported(reports):
    chunk = expect(reports, 3, is_chunk=True)
    expect(reports, 14)
    assert reports.wait_for_room(0)
    expect(reports, 1)

    for attempt in chunk:
        assert not reports.wait_for_room(0)
        reports.submit(attempt, STORED)

    assert reports.wait_for_room(0)


def test_slow_reports_keep_the_pools_paused_while_they_make_progress(reports, clock):
    first, *_ = expect(reports, 17)
    clock.now = 4
    reports.submit(first, STORED)

    clock.now = 8
    assert not reports.wait_for_room(0)
    clock.now = 9
    assert reports.wait_for_room(0)


def test_during_a_stall_a_death_is_logged_without_the_jobs_data(reports, clock, caplog):
    expect(reports, 16)
    clock.now = 5
    attempt, in_full = attempt_of(), []
    attempt.report, attempt.outcome, attempt.seconds = in_full.append, FAILURE, 2.0
    attempt.context.max_attempts = 9

    reports.expect(attempt, FAILURE)
    reports.submit(attempt, EndedJob(7, JobStatus.DEAD, None, Outcome.FAILED))
    reports.stop(timeout=PATIENCE)

    assert in_full == []
    assert {"ERROR", "id=7", "attempt=1/9", "duration_ms=2000.0"} <= set(caplog.text.split())


def test_dropped_reports_are_counted_in_the_log_once(reports, finish, caplog, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.finish.reports._MAX_QUEUED", 0)
    for _ in range(3):
        reports.submit(finish(), STORED)
    for attempt in (finish(), finish()):
        reports.expect(attempt, attempt.outcome)
        reports.submit(attempt, STORED)

    reports.stop(timeout=PATIENCE)

    assert [one.args for one in caplog.records if one.levelname == "ERROR"] == [(3,)]
