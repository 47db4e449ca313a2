"""A batch skips the history from before its creation only if none of its members is there."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection as site
from django.db import transaction

from django_pgjobs.models import CompletedJob, JobBatch
from django_pgjobs.store.gates import batches
from tests.factories import completed_job, dead_job, pending_job


def ago(days):
    return datetime.now(UTC) - timedelta(days)


@pytest.fixture
def batch(connection):
    return batches.insert_batch(connection, name="")


def assert_found(connection, batch, count):
    members = connection.execute("SELECT id FROM pgjobs_read_members(%s, true)", [batch])
    assert members.rowcount == count
    assert batches.count_batch(connection, batch).completed == count
    assert batches.join_batch(connection, batch, [pending_job().id])[0].problem == "ended"


@pytest.mark.parametrize("age", [3, 80])
def test_a_batch_that_spans_days_keeps_its_bound(connection, batch, age):
    JobBatch.objects.update(created_at=ago(age))
    for days in (age + 0.01, 1, 0, -400):
        completed_job(batch_id=batch, completed_at=ago(days))

    assert_found(connection, batch, 4)
    assert batches.read_members_since(connection, batch) > ago(age + 1)


def test_a_member_counts_that_finished_under_a_clock_that_was_set_back(connection, batch):
    completed_job(batch_id=batch, created_at=ago(41), completed_at=ago(40))

    assert_found(connection, batch, 1)


def test_a_member_counts_whose_time_was_edited(connection, batch):
    completed_job(batch_id=batch)
    CompletedJob.objects.update(completed_at=ago(40))

    assert_found(connection, batch, 1)


def test_a_member_counts_that_was_loaded_before_its_batch(connection):
    completed_job(batch_id=10**9, completed_at=ago(40))
    JobBatch.objects.create(id=10**9)

    assert_found(connection, 10**9, 1)


def test_an_early_member_counts_that_finishes_during_the_count(batch):
    def finish_first(execute, sql, *args):
        if "count_batch" in sql and not CompletedJob.objects.exists():
            completed_job(batch_id=batch, completed_at=ago(40))
        return execute(sql, *args)

    with site.execute_wrapper(finish_first):
        assert batches.count_batch(site, batch).completed == 1


@pytest.mark.parametrize(
    ("add_second", "problem"), [(pending_job, None), (completed_job, "ended")]
)
def test_an_empty_batch_that_is_filled_during_a_join_ends_with_its_last_member(
    batch, add_second, problem
):
    def fill_after_join(execute, sql, *args):
        result = execute(sql, *args)
        if "join_batch" in sql:
            completed_job(batch_id=batch)
            add_second(batch_id=batch)
        return result

    with site.execute_wrapper(fill_after_join):
        members = batches.join_batch(site, batch, [pending_job().id, pending_job().id])

    assert [member.problem for member in members] == [problem] * 2


def test_the_admin_shows_a_batch_before_the_mark_is_migrated(batch, admin_client):
    JobBatch.objects.update(name="March payroll")

    with transaction.atomic(), site.cursor() as cursor:
        cursor.execute("ALTER TABLE job_batches DROP COLUMN is_chronological")
        page = admin_client.get(f"/admin/django_pgjobs/jobbatch/{batch}/change/")
        transaction.set_rollback(True)

    assert b"March payroll" in page.content


def test_an_early_failure_outlives_its_partition(connection, batch):
    dead_job(batch_id=batch, completed_at=ago(40))

    batches.keep_members(connection, starts_at=ago(41), ends_at=ago(39))
    connection.execute("DELETE FROM jobs_completed")

    assert batches.count_batch(connection, batch).dead == 1


def test_members_can_be_restored_without_a_search_path(connection, batch):
    completed_job(batch_id=batch)

    with connection.transaction():
        connection.execute(
            "SET LOCAL search_path = ''; "
            "WITH dumped AS (DELETE FROM public.jobs_completed RETURNING *) "
            "INSERT INTO public.jobs_completed TABLE dumped"
        )

    assert_found(connection, batch, 1)


def test_a_role_that_may_not_read_the_mark_counts_all_members(connection, batch, role):
    completed_job(batch_id=batch)

    with connection.transaction(force_rollback=True):
        connection.execute(
            f"REVOKE ALL ON job_batches FROM {role}; "
            f"GRANT SELECT (id, outsiders, purged, is_closed) ON job_batches TO {role}; "
            f"SET LOCAL ROLE {role}"
        )

        assert batches.count_batch(connection, batch).completed == 1
