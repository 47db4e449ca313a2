"""A cancellation that meets the row lock of a claim, a heartbeat or a slow request."""

from __future__ import annotations

import pytest
from asgiref.sync import async_to_sync
from django.db import connection as django_connection
from django.db import transaction

from django_pgjobs import Batch, JobContext, enqueue_batch, get_job, operations
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import UnfinishedFilter, actions
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions import cancellations, force_stops
from django_pgjobs.store.monitoring.jobs import job_query_comment
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.store import calls


@pytest.mark.parametrize("make", [factories.pending_job, factories.running_job])
def test_it_outlasts_a_brief_lock(connection, make):
    job = make()
    connection.execute("BEGIN")
    connection.execute("SELECT FROM jobs_active FOR UPDATE")

    def unlock_after_first_try(execute, sql, *arguments):
        if "find_contended" in sql:
            connection.execute("COMMIT")
        return execute(sql, *arguments)

    with django_connection.execute_wrapper(unlock_after_first_try):
        done = operations.cancel(job.pk)

    assert done.cancelled + done.requested == [job.pk]


@pytest.fixture
def lock(connection, monkeypatch):
    """Return a function that locks a job in another transaction, which nobody waits for."""
    monkeypatch.setattr(cancellations, "LOCK_TIMEOUT", 0)
    connection.execute("BEGIN")
    yield lambda job: connection.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [job])
    connection.rollback()


class TestALastingLock:
    @pytest.mark.parametrize(
        "cancel",
        [
            operations.cancel,
            lambda ids: operations.cancel(ids, children=True),
            lambda ids: operations.cancel_matching(UnfinishedFilter(all=True)),
        ],
        ids=["ids", "children", "filter"],
    )
    def test_it_names_the_locked_jobs_and_cancels_the_others(self, lock, cancel):
        ids = [factories.pending_job().pk, factories.running_job().pk, factories.pending_job().pk]
        lock(ids[0])
        lock(ids[1])

        with transaction.atomic():
            with pytest.raises(OperationError, match=rf": #{ids[0]}, #{ids[1]}\."):
                cancel(ids)
            assert ActiveJob.objects.count() == 2

        assert CompletedJob.objects.get(status="cancelled").pk == ids[2]

    def test_a_handle_raises_until_the_lock_is_gone(self, lock, connection):
        job = noop.enqueue()
        lock(job.id)

        for cancel in (job.cancel, async_to_sync(job.acancel)):
            with pytest.raises(OperationError, match=f"#{job.id}"):
                cancel()
        connection.rollback()

        assert job.cancel()
        assert not job.cancel()

    def test_a_batch_raises_only_for_a_running_member(self, lock, connection):
        batch = enqueue_batch([noop.prepare()])
        waiting = ActiveJob.objects.get()
        running = factories.running_job(batch_id=batch.id)
        lock(waiting.pk)
        lock(running.pk)

        with pytest.raises(OperationError, match=rf": #{running.pk}\."):
            Batch(batch.id).cancel()
        connection.rollback()
        run_jobs()

        assert CompletedJob.objects.get(pk=waiting.pk).status == "cancelled"

    def test_a_locked_child_is_cancelled_later(self, lock, connection, declare):
        @declare
        def flow(context: JobContext):
            context.step("child", lambda: noop.using(delay=3600).enqueue().id)
            context.receive("answer")

        job = flow.enqueue()
        run_jobs()
        child = ActiveJob.objects.exclude(pk=job.id).get()
        lock(child.pk)

        assert operations.cancel(job, children=True).skipped == [child.pk]
        connection.rollback()
        operations.reschedule(child)
        run_jobs()

        assert CompletedJob.objects.get(pk=child.pk).status == "cancelled"

    def test_operators_tools_and_other_tenants_see_a_skipped_job(self, lock):
        job = factories.pending_job(tenant_id=8)
        lock(job.pk)

        assert actions.cancel(None, [job.pk]).skipped == [job.pk]
        outsider = SystemActor(name="anna", tenants=frozenset([7]))
        assert operations.cancel(job, user=outsider).skipped == [job.pk]

    def test_the_callers_own_lock_is_no_obstacle(self, db):
        job = noop.using(unique_key="key").enqueue()

        with transaction.atomic():
            noop.using(unique_key="key", replace=True).enqueue()
            assert job.cancel()

    def test_a_running_atomic_job_is_skipped(self, lock, declare):
        @declare(atomic=True)
        def book():
            pass

        running = factories.running_job(job_name=book.name)
        waiting = factories.pending_job(job_name=book.name)
        lock(running.pk)
        lock(waiting.pk)

        assert operations.cancel(running).skipped == [running.pk]
        with pytest.raises(OperationError):
            operations.cancel(waiting)

    def test_a_handler_that_cancels_itself_gets_false(self, lock, connection, declare):
        answers = []

        @declare
        def give_up(context: JobContext):
            lock(context.id)
            try:
                answers.append(get_job(context.id).cancel())
            finally:
                connection.rollback()

        give_up.enqueue()
        run_jobs()

        assert answers == [False]


@pytest.mark.parametrize("run_again", [False, True])
def test_a_force_stop_names_the_session_that_has_locked_the_job(
    connection, monkeypatch, run_again
):
    monkeypatch.setattr(force_stops, "_TRIES", 2)
    monkeypatch.setattr(force_stops, "_RETRY_AFTER", 0)
    job = factories.running_job()
    with connection.transaction():
        connection.execute("SELECT FROM jobs_active FOR UPDATE")

        with pytest.raises(OperationError, match=str(connection.info.backend_pid)):
            force_stops.force_stop(None, job.id, run_again=run_again)

    assert ActiveJob.objects.get().status == "running"


def test_a_force_stop_ends_the_handlers_own_lock(connect, monkeypatch):
    monkeypatch.setattr(force_stops, "_TRIES", 1_000)
    monkeypatch.setattr(force_stops, "_RETRY_AFTER", 0.005)
    job, handler = factories.running_job(), connect(autocommit=False)
    handler.execute(f"{job_query_comment(job.id)} SELECT FROM jobs_active FOR UPDATE")

    assert operations.force_stop(job)
    handler.close()


def test_a_job_that_finishes_during_a_force_stop_is_not_stopped(connection):
    job = factories.running_job()

    def finish_first(execute, sql, *arguments):
        if "cancel_jobs" in sql:
            calls.complete(connection, job)
        return execute(sql, *arguments)

    with django_connection.execute_wrapper(finish_first):
        assert not operations.force_stop(job)
