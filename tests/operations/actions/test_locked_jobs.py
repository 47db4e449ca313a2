"""Operations that meet another session's row locks."""

from __future__ import annotations

from contextlib import closing, nullcontext
from functools import partial

import pytest
from django.db import OperationalError, transaction
from django.db import connection as django_connection

from django_pgjobs import JobContext, enqueue_batch, operations
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.fixtures.database import TIMEOUT
from tests.fixtures.workers import wait_until

MOVE = partial(operations.move, queue="other")
PRIORITIZE = partial(operations.prioritize, priority=5)


@pytest.mark.parametrize(
    ("operation", "make"),
    [
        (MOVE, factories.pending_job),
        (PRIORITIZE, factories.running_job),
        (operations.reschedule, factories.pending_job),
        (operations.purge, factories.pending_job),
        (operations.purge, factories.dead_job),
    ],
)
def test_an_operation_outlasts_a_brief_lock(connection, monkeypatch, operation, make):
    job = make()
    connection.execute("BEGIN")
    connection.execute("SELECT FROM jobs_active FOR UPDATE")
    connection.execute("SELECT FROM jobs_completed FOR UPDATE")
    monkeypatch.setattr("time.sleep", lambda seconds: connection.commit())

    assert operation([job.pk]).skipped == []


@pytest.mark.parametrize(
    ("operation", "make"),
    [
        (MOVE, factories.running_job),
        (PRIORITIZE, factories.dead_job),
        (operations.reschedule, factories.running_job),
        (operations.purge, factories.running_job),
    ],
)
def test_it_does_not_wait_for_a_job_that_it_cannot_change(db, monkeypatch, operation, make):
    job = make()
    monkeypatch.setattr("time.sleep", lambda seconds: pytest.fail("It waited."))

    assert operation([job.pk]).skipped == [job.pk]


def test_rescheduling_does_not_wait_for_a_suspended_workflow(db, declare, monkeypatch):
    @declare
    def approve(context: JobContext):
        context.receive("answer")

    job = approve.enqueue()
    run_jobs()
    monkeypatch.setattr("time.sleep", lambda seconds: pytest.fail("It waited."))

    assert operations.reschedule([job.id]).skipped == [job.id]


@pytest.mark.slow
@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_crossed_purges_both_succeed(connection, connect, background, block):
    parents = [noop.enqueue(), noop.enqueue()]
    children = [noop.using(after=parent).enqueue() for parent in parents]
    crossed = [[parents[0].id, children[1].id], [parents[1].id, children[0].id]]
    # A purge writes its batch after its dependents' rows, and before its own dependencies.
    members = [enqueue_member(), enqueue_member()]
    waiters = """
        SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND wait_event_type = 'Lock'
    """
    observer = connect()

    def purge(ids):
        with closing(django_connection), block():
            return operations.purge(ids)

    with connection.transaction():
        connection.execute("SELECT FROM job_batches FOR NO KEY UPDATE")
        purges = [
            background(purge, [*ids, member]) for ids, member in zip(crossed, members, strict=True)
        ]
        wait_until(lambda: observer.execute(waiters).fetchone() == (2,), "both wait")

    assert [call.result(TIMEOUT).skipped for call in purges] == [[], []]
    assert not ActiveJob.objects.exists()
    assert AuditEntry.objects.count() == 2


def enqueue_member():
    batch = enqueue_batch([noop.prepare()])
    return ActiveJob.objects.get(batch_id=batch.id).pk


@pytest.mark.parametrize(("error", "tries"), [("deadlock_detected", 4), ("query_canceled", 1)])
def test_a_purge_retries_only_deadlocks_and_gives_up(db, error, tries):
    job = factories.pending_job()
    statements = []

    def fail(execute, sql, params, *arguments):
        if "purge_jobs" not in sql:
            return execute(sql, params, *arguments)
        statements.append(sql)
        return execute(f"DO 'BEGIN RAISE {error}; END'", None, *arguments)

    with django_connection.execute_wrapper(fail), pytest.raises(OperationalError):
        operations.purge([job.pk])

    assert len(statements) == tries
    assert ActiveJob.objects.get() == job
