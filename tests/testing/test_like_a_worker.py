"""The same scenarios end alike under ``run_jobs()`` and in a worker."""

from __future__ import annotations

from contextlib import suppress
from time import monotonic, sleep

import pytest
from django.core.management import call_command
from django.db import DatabaseError, connection, transaction

from django_pgjobs import JobContext, aget_job, get_job
from django_pgjobs.testing import run_jobs
from tests.fixtures.workers import PATIENCE


def eventually(read):
    deadline = monotonic() + PATIENCE
    while not (value := read()) and monotonic() < deadline:
        sleep(0.01)
    return value


def run_worker():
    call_command("pgjobs_worker", "--until-empty")


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("run", [run_jobs, pytest.param(run_worker, marks=pytest.mark.slow)])
def test_cancellations_and_progress_end_alike(declare, settings, run):
    settings.PGJOBS = {"POLL_INTERVAL": 0.1}
    seen = {}

    @declare
    def stops(context: JobContext):
        context.progress(2, 3)
        seen["percent"] = eventually(lambda: get_job(context.id).progress).percent
        get_job(context.id).cancel()
        seen["is_cancelled"] = eventually(lambda: context.is_cancelled)

    @declare
    def finishes(context: JobContext):
        get_job(context.id).cancel()

    @declare
    def workflow(context: JobContext):
        context.step("first", lambda: get_job(context.id).cancel())
        context.step("second", lambda: seen.update(second=True))

    @declare
    def follows():
        seen["follows"] = True

    jobs = [one.enqueue() for one in (stops, finishes, workflow)]
    jobs += [follows.using(after=job).enqueue() for job in jobs]
    run()

    assert seen == {"percent": 66, "is_cancelled": True}
    assert [job.status for job in jobs] == ["cancelled", "completed", *["cancelled"] * 4]


@pytest.mark.django_db
def test_an_async_handler_sees_its_cancellation(declare):
    @declare
    async def stops(context: JobContext):
        await (await aget_job(context.id)).acancel()
        assert context.is_cancelled

    stops.enqueue()

    assert [run.outcome for run in run_jobs()] == ["cancelled"]


@pytest.mark.django_db
def test_progress_can_be_reported_in_a_failed_transaction(declare):
    @declare
    def reports(context: JobContext):
        with transaction.atomic():
            with suppress(DatabaseError), connection.cursor() as cursor:
                cursor.execute("SELECT 1 / 0")
            context.progress(1)
            transaction.set_rollback(True)

    reports.enqueue()

    assert [run.outcome for run in run_jobs()] == ["completed"]


@pytest.mark.django_db
@pytest.mark.parametrize(
    "change", ["transaction_read_only = on", "search_path = pg_catalog", "ROLE pg_monitor"]
)
def test_progress_waits_while_the_handlers_connection_cannot_store_it(declare, change):
    @declare
    def reports(context: JobContext):
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(f"SET LOCAL {change}")
            context.progress(1, 2)
            cursor.execute("SELECT 1")
            transaction.set_rollback(True)
        assert not context.is_cancelled
        return get_job(context.id).progress.percent

    reports.enqueue()

    assert [run.result for run in run_jobs()] == [50]


@pytest.mark.django_db
def test_a_cancellation_arrives_in_a_read_only_transaction(declare):
    @declare
    def stops(context: JobContext):
        get_job(context.id).cancel()
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("SET TRANSACTION READ ONLY")
            assert context.is_cancelled

    stops.enqueue()

    assert [run.outcome for run in run_jobs()] == ["cancelled"]
