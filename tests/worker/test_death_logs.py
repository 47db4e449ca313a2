"""A job's death is logged as an error, and a failure that will be retried as a warning."""

from __future__ import annotations

import logging
from dataclasses import replace
from datetime import timedelta

import pytest

from django_pgjobs import signals
from django_pgjobs.maintenance.reaper import Reaper
from django_pgjobs.states import EXPECTED, JobStatus
from django_pgjobs.store.finish import EndedJob
from django_pgjobs.store.maintenance.upkeep import ReapedAttempt
from django_pgjobs.testing import advance, run_jobs
from django_pgjobs.worker.run.outcomes.end_attempt import decide
from django_pgjobs.worker.run.outcomes.failures import classify
from tests.worker.test_endings import started


def levels(caplog):
    return [one.levelname for one in caplog.records if one.levelno >= logging.WARNING]


def test_only_the_last_failure_is_an_error(db, declare, caplog):
    @declare(name="failing", max_attempts=2)
    def failing():
        raise ValueError

    failing.enqueue()
    for _ in range(2):
        run_jobs(raise_errors=False)
        advance(timedelta(hours=1))

    assert levels(caplog) == ["WARNING", "ERROR"]


def test_a_death_by_an_expired_lease_is_an_error(caplog):
    for status in (JobStatus.FAILED, JobStatus.DEAD, JobStatus.CANCELLED):
        signals.attempt_lost.send(Reaper, attempt=ReapedAttempt(7, "x", "q", "w", 1, status))

    assert levels(caplog) == ["ERROR"]


@pytest.mark.parametrize(("is_expected", "level"), [(False, "ERROR"), (True, "INFO")])
def test_a_death_is_logged_with_its_error_unless_that_is_expected(caplog, is_expected, level):
    caplog.set_level(logging.INFO, "django_pgjobs.worker")
    attempt, error = started(), ValueError()
    ending = replace(classify(attempt, error), fingerprint=EXPECTED if is_expected else None)
    decide(attempt, ending, error)

    attempt.report(EndedJob(attempt.job.id, "dead", None, "failed"))

    (record,) = caplog.records
    assert (record.levelname, record.exc_info is None) == (level, is_expected)
