"""A job that waits in a step is not a problem, and neither are its batch or its dependents."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.models import JobAttempt
from tests import factories
from tests.monitoring.backlogs import (
    add_step,
    ago,
    blocked,
    failing,
    old_batch,
    site,
    tree_of,
)

__all__ = ["site"]

DAYS = timedelta(days=3)


def with_dependents(job):
    blocked(f"batch {job.batch_id}")
    blocked(f"job {job.pk}")
    return job


@pytest.mark.parametrize("is_current", [True, False])
def test_only_the_wait_of_the_latest_attempt_is_an_excuse(site, is_current):
    job = factories.waiting_job(
        "retryable", due_in=DAYS, started_at=ago(DAYS), claims=2, batch_id=old_batch().pk
    )

    add_step(with_dependents(job), claim=2 if is_current else 1)

    assert (tree_of(site) == []) == is_current


def test_failures_count_from_the_latest_finished_step(site):
    job = with_dependents(failing(attempts=3, since=DAYS, batch_id=old_batch().pk))
    assert tree_of(site) != []

    add_step(job, finished_at=ago(timedelta(seconds=30)))
    JobAttempt.objects.update(finished_at=ago(timedelta(0)))

    assert tree_of(site) == []


def test_the_error_of_an_earlier_step_is_not_reported(site):
    job = failing(attempts=3, since=DAYS)
    JobAttempt.objects.update(finished_at=ago(timedelta(hours=2)))

    add_step(job, finished_at=ago(timedelta(hours=1)))

    assert tree_of(site) == []
