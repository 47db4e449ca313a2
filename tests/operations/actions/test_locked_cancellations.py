"""A cancellation that meets the row lock of a claim or a heartbeat."""

from __future__ import annotations

import pytest
from django.db import connection as django_connection

from django_pgjobs import operations
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations.actions import force_stops
from django_pgjobs.store.monitoring.jobs import job_query_comment
from tests import factories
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
