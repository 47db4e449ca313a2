"""The statements that list the pauses of job names, and unblock their jobs."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store.operations.pauses import read_job_pauses, release_resumed_jobs
from tests.store import rows
from tests.store.rows import FUTURE, HOUR, PAST

pytestmark = pytest.mark.django_db


def test_pauses_are_listed_by_name_with_their_age_and_remaining_time():
    rows.insert("pgjobs_job_pauses", job_name="b", job_names=["b"])
    rows.insert(
        "pgjobs_job_pauses", job_name="a", job_names=["a"], paused_at=PAST, paused_until=FUTURE
    )

    timed, manual = read_job_pauses(connection)

    assert (manual.job_name, manual.resumes_in) == ("b", None)
    assert abs(timed.paused_for + timed.resumes_in - (FUTURE - PAST)) < HOUR


def test_the_jobs_of_all_resumed_names_share_one_batch():
    rows.insert("pgjobs_job_pauses", job_name="a", job_names=["a"])
    for name in "abcd":
        rows.blocked_job(f"job-pause {name}", queue_name="mail")

    assert [release_resumed_jobs(connection, limit=2) for _ in range(2)] == [
        ["mail"] * 2,
        ["mail"],
    ]
