"""The handle that enqueue() returns reports on its job."""

from __future__ import annotations

import copy
import pickle
import re
from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync
from django.contrib.auth import get_user_model
from django.db import connection, connections, transaction
from django.test.utils import CaptureQueriesContext

from django_pgjobs import EnqueuedJob, aget_job, enqueue_batch, get_job, get_jobs
from django_pgjobs.exceptions import JobNotFound
from django_pgjobs.models import AuditEntry
from django_pgjobs.operations import actions
from django_pgjobs.producer.handles import job_states
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app import jobs
from tests.night import Night

pytestmark = pytest.mark.quick

HOUR = timedelta(hours=1)


def state_of(job):
    job.refresh()
    return (job.status, job.is_finished, job.result, job.error)


@pytest.fixture
def finish_soon(background):
    """Return a function that runs all jobs in another thread."""

    def run():
        try:
            run_jobs()
        finally:
            connections.close_all()

    return lambda: background(run)


@pytest.mark.django_db
def test_a_handle_queries_lazily(django_assert_num_queries):
    with django_assert_num_queries(1):
        job = jobs.noop.enqueue()

    with django_assert_num_queries(1):
        assert (job.status, job.is_finished, job.progress) == ("pending", False, None)


@pytest.mark.django_db
def test_a_handle_follows_its_job_to_the_result():
    job = jobs.add.enqueue(1, right=2)
    assert state_of(job) == ("pending", False, None, None)

    run_jobs()

    assert job.status == "pending"
    assert state_of(job) == ("completed", True, 3, None)


@pytest.mark.django_db
def test_a_result_has_the_types_that_it_was_returned_with():
    job = jobs.echo.enqueue(HOUR)

    run_jobs()

    assert job.result == HOUR


@pytest.mark.django_db
def test_the_last_error_is_available_after_the_first_failure():
    job = jobs.fail.enqueue("The printer burns.")

    run_jobs(raise_errors=False)
    assert state_of(job) == ("failed", False, None, "The printer burns.")

    advance(HOUR)
    run_jobs(raise_errors=False)
    assert state_of(job) == ("dead", True, None, "The printer burns.")


@pytest.mark.django_db
def test_a_redrive_clears_the_final_state_and_the_error():
    job = jobs.cancel.enqueue("Not needed.")
    run_jobs()
    assert state_of(job) == ("cancelled", True, None, "Not needed.")

    actions.redrive(None, [job.id])

    assert state_of(job) == ("pending", False, None, None)


@pytest.mark.django_db
def test_the_progress_of_a_running_job_can_be_read():
    row = factories.running_job(progress={"current": 1, "total": 3, "message": "pages"})

    progress = get_job(row.id).progress

    assert (progress.current, progress.total, progress.message) == (1, 3, "pages")
    assert progress.percent == 33


@pytest.mark.django_db
def test_a_job_can_be_looked_up_by_id():
    enqueued = jobs.add.enqueue(1)
    run_jobs()

    found = get_job(enqueued.id)

    assert found == EnqueuedJob(enqueued.id, "tests.add", created=False)
    assert found.result == 2


@pytest.mark.django_db
def test_a_duplicate_returns_a_handle_to_the_existing_job():
    keyed = jobs.echo.using(unique_key="one")
    first, second = keyed.enqueue(1), keyed.enqueue(2)

    run_jobs()

    assert not second.created
    assert (first.result, second.result) == (1, 1)


@pytest.mark.django_db
def test_a_missing_job_raises_job_not_found():
    with pytest.raises(JobNotFound, match="9223372036854775807"):
        get_job(2**63 - 1)

    job = jobs.noop.enqueue()
    run_jobs()
    connection.cursor().execute("DELETE FROM jobs_completed")
    with pytest.raises(JobNotFound) as caught:
        job.refresh()
    assert caught.value.job_id == job.id


@pytest.mark.django_db
def test_waiting_in_the_transaction_that_enqueued_is_rejected():
    job = jobs.noop.enqueue()

    with pytest.raises(transaction.TransactionManagementError, match=rf"\b{job.id}\b.*run_jobs"):
        job.wait(HOUR)

    run_jobs()
    assert job.wait(HOUR)


def test_a_job_can_be_waited_for(tables, finish_soon):
    job = jobs.add.enqueue(1)
    assert not job.wait(0)

    finish_soon()

    assert job.wait(timeout=HOUR)
    assert job.result == 2


def test_async_code_can_wait_and_read(tables, finish_soon):
    async def ask():
        job = await jobs.echo_async.aenqueue(7)
        assert not await job.async_wait(0.01)
        finish_soon()
        assert await job.async_wait(HOUR)
        found = await aget_job(job.id)
        await found.arefresh()
        return job.result, found.result

    assert async_to_sync(ask)() == (7, 7)


@pytest.mark.django_db
def test_a_handle_can_be_copied_and_pickled():
    job = jobs.noop.enqueue()
    assert job.status == "pending"

    copies = [copy.deepcopy(job), pickle.loads(pickle.dumps(job))]  # noqa: S301 - our own

    assert copies == [job, job]
    assert {job} == set(copies)


@pytest.mark.slow
def test_a_recently_finished_job_is_read_from_one_partition(db):
    Night(days=30).make_partitions(connection.connection)
    job = factories.completed_job()

    with CaptureQueriesContext(connection) as queries:
        assert get_job(job.pk).status == "completed"

    with connection.cursor() as cursor:
        cursor.execute(f"EXPLAIN {queries[1]['sql']}")
        assert len({*re.findall(r" on (jobs_completed_\d+) ", str(cursor.fetchall()))}) == 1


@pytest.mark.parametrize("days", [0, 2, 400])
def test_a_finished_job_is_found_regardless_of_its_age(db, days):
    job = factories.completed_job(completed_at=factories.server_now() - timedelta(days=days))

    assert get_job(job.pk).status == "completed"


def test_the_lowest_bigint_is_not_found(db):
    with pytest.raises(JobNotFound):
        get_job(-(2**63))


def test_a_handle_cancels_and_redrives_with_a_reason_and_shows_the_new_status(db):
    job = get_job(jobs.noop.enqueue().id)

    assert async_to_sync(job.acancel)(reason="Too early.")
    assert job.status == "cancelled"
    assert async_to_sync(job.aredrive)(reason="Approved.")
    assert job.status == "pending"

    assert [one.reason for one in AuditEntry.objects.order_by("id")] == ["Too early.", "Approved."]


def test_cancelling_a_running_job_returns_true(db):
    assert get_job(factories.running_job().id).cancel()


def test_a_wait_without_time_checks_once(db):
    job = get_job(factories.completed_job().id)

    assert job.wait(0)
    assert async_to_sync(job.async_wait)(0)


def test_async_code_reads_the_progress_of_a_batch(db):
    batch = enqueue_batch([jobs.noop.prepare()] * 2)

    assert async_to_sync(batch.aprogress)().unfinished == 2


def test_true_is_not_the_id_one(db):
    factories.completed_job(id=1)

    with pytest.raises(JobNotFound):
        get_job(True)


def test_a_handle_records_who_cancelled_and_redrove_its_job(db):
    user = get_user_model().objects.create_superuser("ada")
    job = jobs.noop.enqueue()

    async_to_sync(job.acancel)(user=user)
    async_to_sync(job.aredrive)(user=user)

    assert [one.actor for one in AuditEntry.objects.all()] == ["ada", "ada"]
    assert not job.redrive()


def test_sending_and_an_async_refresh_discard_the_cached_state(db):
    job = jobs.noop.enqueue()
    sender, reader = get_job(job.id), get_job(job.id)
    job.cancel()

    assert sender.send("paid") is False
    async_to_sync(reader.arefresh)()

    assert sender.status == reader.status == "cancelled"


def test_a_lookup_in_several_statements_returns_all_jobs_in_the_given_order(db, monkeypatch):
    monkeypatch.setattr(job_states, "_BATCH_SIZE", 2)
    ids = [jobs.noop.enqueue().id for _ in range(3)][::-1]

    assert list(get_jobs([*ids, None, float("inf"), 2**63])) == ids


@pytest.mark.parametrize("job_id", [12, "12", b"12"], ids=repr)
def test_a_bulk_lookup_rejects_a_single_id(job_id):
    with pytest.raises(TypeError, match="list of ids"):
        get_jobs(job_id)


def test_zero_is_a_message_key(db):
    job = jobs.noop.enqueue()

    assert [job.send("paid", key=key) for key in (1, 0, 0)] == [True, True, False]
