"""What the reports of successful jobs cost a worker."""

from __future__ import annotations

import logging
from concurrent.futures import ThreadPoolExecutor
from math import inf

import pytest

from django_pgjobs.definitions.attempts.context import captured_log
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.states import JobStatus
from django_pgjobs.store.finish import EndedJob, Success
from django_pgjobs.worker.finish.reports import ReportThread
from django_pgjobs.worker.run.log_capture import LogCapture
from tests.fix_workers import PATIENCE
from tests.worker.running import run_attempt
from tests.worker.test_execution import attempt_of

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
