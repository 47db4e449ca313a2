"""Error groups."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.models import JobAttempt
from django_pgjobs.monitoring.errors import error_groups
from tests import factories

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)


def attempt(fingerprint, *, ago=timedelta(0), job_id=1, **fields):
    """Write an attempt that failed."""
    return factories.JobAttemptFactory(
        job_id=job_id,
        fingerprint=fingerprint,
        error_class="ValueError",
        finished_at=factories.server_now() - ago,
        **fields,
    )


def test_errors_are_grouped_with_the_most_frequent_first():
    oldest = attempt("a", ago=3 * HOUR, error_message="first")
    attempt("a", ago=2 * HOUR, claim=2)
    newest = attempt("a", job_id=2, job_name="tests.mail", error_message="last")
    attempt("b", job_id=3)
    attempt(None, job_id=4, outcome="snoozed")

    first, second = error_groups()

    assert (first.fingerprint, first.count, first.dead) == ("a", 3, 0)
    assert (first.first_seen, first.last_seen) == (oldest.finished_at, newest.finished_at)
    assert (first.job_id, first.job_name) == (2, "tests.mail")
    assert (first.error_class, first.error_message) == ("ValueError", "last")
    assert (second.fingerprint, second.count) == ("b", 1)


def test_counts_cover_the_period_but_first_seen_covers_all_history():
    ever = attempt("a", ago=48 * HOUR)
    attempt("b", ago=48 * HOUR)
    attempt("a", ago=HOUR, claim=2)

    (group,) = error_groups()

    assert (group.count, group.first_seen) == (1, ever.finished_at)
    assert len(error_groups(within=72 * HOUR)) == 2
    assert error_groups(within=HOUR / 2) == []


def test_only_jobs_that_are_still_dead_are_counted():
    factories.dead_job(fingerprint="a")
    factories.dead_job(fingerprint="a")
    factories.cancelled_job(fingerprint="a")
    factories.dead_job(fingerprint="b")
    attempt("a")

    (group,) = error_groups()

    assert group.dead == 2


def test_groups_can_be_filtered_by_job_and_limited():
    for number in range(3):
        attempt(f"f{number}", job_id=number + 1)
    attempt("g", job_id=9, job_name="tests.mail")

    assert [group.fingerprint for group in error_groups(job="tests.mail")] == ["g"]
    assert len(error_groups(limit=2)) == 2


def test_a_group_counts_its_distinct_jobs():
    for attempts, tenant in ((3, 0), (2, 7)):
        factories.dead_job(attempt=attempts, tenant_id=tenant)
    JobAttempt.objects.update(fingerprint="f")

    assert [(group.count, group.jobs) for group in error_groups()] == [(5, 2)]
    assert [(group.count, group.jobs) for group in error_groups(tenants=[7])] == [(2, 1)]
