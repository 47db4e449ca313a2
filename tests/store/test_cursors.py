"""The statements that save and prune the cursors of jobs."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.models import JobCursor
from django_pgjobs.store.run.cursors import prune_cursors, save_cursor, take_cursor
from tests.factories import completed_job, pending_job, running_job
from tests.store import rows
from tests.store.rows import OTHER, PAST, select

pytestmark = pytest.mark.django_db


def test_only_a_changed_cursor_counts_as_progress():
    job = running_job()
    for job_id in (job.id, OTHER):
        JobCursor.objects.create(
            job_id=job_id, fence_token=job.fence_token, cursor=1, saved_at=PAST
        )

    for cursor, advanced in [("1", []), ("2", [job.id])]:
        assert save_cursor(connection, job.id, job.fence_token, cursor)
        assert [one.pk for one in JobCursor.objects.filter(saved_at__gt=PAST)] == advanced


def test_a_cursor_stays_after_the_last_step_before_its_first_save():
    job = running_job()
    take_cursor(connection, job.id, job.fence_token)
    rows.add_step(job.id)

    for position in (2, 3):
        rows.add_step(job.id, f"step {position}", position=position)
        save_cursor(connection, job.id, job.fence_token, str(position))

    assert select("after_step", "job_cursors") == [2]


def test_a_cursor_that_a_later_attempt_has_taken_is_neither_read_nor_saved():
    """A statement that has waited for that attempt still sees the job's old row."""
    job = running_job()
    JobCursor.objects.create(job_id=job.id, fence_token=job.fence_token + 1, cursor=1)

    assert take_cursor(connection, job.id, job.fence_token) == []
    assert not save_cursor(connection, job.id, job.fence_token, "2")


def test_an_attempt_that_has_lost_its_job_cannot_take_the_cursor():
    job = running_job()

    assert take_cursor(connection, job.id, job.fence_token - 1) == []


def test_cursors_are_pruned_in_batches_and_only_for_their_own_completed_job():
    jobs = [pending_job(), completed_job(), completed_job()]
    for job in jobs:
        JobCursor.objects.create(job_id=job.id, fence_token=1, cursor=1)

    assert [prune_cursors(connection, limit=1) for _ in range(3)] == [1, 1, 0]
    assert select("job_id", "job_cursors") == [jobs[0].id]
