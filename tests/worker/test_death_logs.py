"""A job's death is logged as an error, and a failure that will be retried as a warning."""

from __future__ import annotations

import logging
from datetime import timedelta

from django_pgjobs import signals
from django_pgjobs.maintenance.reaper import Reaper
from django_pgjobs.states import JobStatus
from django_pgjobs.store.maintenance.upkeep import ReapedAttempt
from django_pgjobs.testing import advance, run_jobs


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
