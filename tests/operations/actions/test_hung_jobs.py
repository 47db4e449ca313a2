"""Force stop and inspection of a running job, without its worker."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import psycopg
import pytest
from django.contrib.auth.models import User
from django.db import connections, transaction

from django_pgjobs import operations, signals
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.handler.inspections import encode_inspection, read_inspection
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob, JobAttempt
from django_pgjobs.operations.actions.inspections import start_inspection
from django_pgjobs.store.finish.finishing import find_force_stopped
from django_pgjobs.store.monitoring.jobs import job_query_comment
from django_pgjobs.store.run.hung_jobs import report_inspection
from tests import factories
from tests.factories import WORKER
from tests.fixtures.database import url_of
from tests.fixtures.workers import PATIENCE, wait_until
from tests.store import calls

MINUTE = timedelta(minutes=1)


def report(connection, job, log, *, token=None, worker=WORKER):
    values = encode_inspection("stack", log, job_name=job.job_name, tenant_id=job.tenant_id)
    report_inspection(connection, (job.id, token or job.fence_token), values, worker_id=worker)
    return ActiveJob.objects.get(pk=job.id)


@pytest.fixture
def other(connection):
    """Return another session."""
    with psycopg.connect(url_of(connection), autocommit=True) as session:
        yield session


def test_a_force_stop_is_final_audited_and_fences_the_worker(connection):
    job = factories.running_job()
    sent = []

    def receive(job_ids, **kwargs):
        sent.extend(job_ids)

    signals.jobs_cancelled.connect(receive)
    assert operations.force_stop(f"#{job.id}", reason="It hangs.")
    signals.jobs_cancelled.disconnect(receive)

    stopped = CompletedJob.objects.get()
    assert (stopped.status, sent) == ("cancelled", [job.id])
    assert "It hangs." in stopped.error_message
    assert AuditEntry.objects.get().act == "force stop job"
    assert not calls.complete(connection, job)
    # To a worker of an older release, this is a lost lease.
    assert not calls.resolve(connection, job)
    assert operations.redrive(job.id).redriven == [job.id]


def test_a_worker_tells_a_force_stop_from_a_reaped_cancellation(connection):
    stopped, reaped = factories.running_job(), factories.running_job(lease_expired_by=MINUTE)
    operations.force_stop(stopped)
    operations.cancel(reaped)
    calls.reap(connection)

    keys = [(job.id, job.fence_token) for job in (stopped, reaped)]

    assert find_force_stopped(connection, keys, worker_id=WORKER) == [stopped.fence_token]


def test_a_job_that_is_not_running_is_left_alone(connection):
    for job_id in (factories.pending_job().id, factories.dead_job().id, 2**62):
        assert not operations.force_stop(job_id)
        with pytest.raises(OperationError, match=str(job_id)):
            operations.inspect_job(job_id)

    assert ActiveJob.objects.get().inspect_until is None
    assert not AuditEntry.objects.exists()


def test_permissions_and_tenants_apply(connection, settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}
    own, foreign = factories.running_job(tenant_id=7), factories.running_job(tenant_id=8)
    nobody, admin = User.objects.create_user("nobody"), User.objects.create_superuser("admin")

    for operation in (operations.force_stop, operations.inspect_job):
        with pytest.raises(PermissionRequired):
            operation(own, user=nobody)

    with pytest.raises(PermissionRequired, match="view_payload"):
        start_inspection(nobody, own.id, duration=MINUTE)
    assert start_inspection(admin, foreign.id, duration=MINUTE) is None
    assert not operations.force_stop(foreign, user=admin)
    assert operations.force_stop(own, user=admin)


@pytest.mark.slow
def test_a_job_that_another_session_has_locked_names_that_session(connection, other):
    job = factories.running_job()

    with other.transaction():
        other.execute("SELECT FROM jobs_active FOR UPDATE")
        with pytest.raises(OperationError, match=str(other.info.backend_pid)):
            operations.force_stop(job)


def test_the_handlers_transaction_is_ended_at_the_commit(connection, other):
    job, neighbor = factories.running_job(), factories.running_job()
    other.execute("BEGIN")
    other.execute(f"{job_query_comment(job.id)} SELECT pg_advisory_xact_lock(1)")

    operations.force_stop(neighbor)
    with transaction.atomic():
        operations.force_stop(job)
        transaction.set_rollback(True)
    other.execute(f"{job_query_comment(job.id)} SELECT 1")
    operations.force_stop(job)

    connection.execute("SELECT pg_advisory_xact_lock(1)")
    with pytest.raises(psycopg.OperationalError):
        other.execute("SELECT 1")


def test_a_transaction_from_before_the_attempt_is_left_alone(connection, other):
    job = factories.running_job()
    other.execute("BEGIN")
    other.execute(f"{job_query_comment(job.id)} SELECT 1")
    ActiveJob.objects.update(locked_at=factories.server_now())

    assert operations.force_stop(job)

    assert other.execute("SELECT 1").fetchone() == (1,)


def test_a_query_is_cancelled_but_its_session_is_kept(connection, other):
    job, next_job = factories.running_job(), factories.running_job()
    waits_for = "SELECT wait_event = 'PgSleep' FROM pg_stat_activity WHERE pid = %s"
    pid = other.info.backend_pid

    with ThreadPoolExecutor(1) as thread:
        query = thread.submit(
            other.execute, f"{job_query_comment(job.id)} SELECT pg_sleep({PATIENCE})"
        )
        wait_until(lambda: connection.execute(waits_for, [pid]).fetchone()[0], "the query runs")
        operations.force_stop(job)
        assert isinstance(query.exception(), psycopg.errors.QueryCanceled)

    other.execute(f"{job_query_comment(next_job.id)} SELECT 1")
    operations.force_stop(next_job)
    other.execute("SELECT 1")


def test_a_transaction_that_outlasts_its_cancelled_query_is_terminated(connection, other):
    job, pid = factories.running_job(), other.info.backend_pid
    waits_for = "SELECT wait_event = 'PgSleep' FROM pg_stat_activity WHERE pid = %s"
    # An error after a savepoint releases no earlier lock.
    other.execute("BEGIN; SELECT pg_advisory_xact_lock(1); SAVEPOINT inner_block")

    with ThreadPoolExecutor(1) as thread:
        query = thread.submit(
            other.execute, f"{job_query_comment(job.id)} SELECT pg_sleep({PATIENCE})"
        )
        wait_until(lambda: connection.execute(waits_for, [pid]).fetchone()[0], "the query runs")
        operations.force_stop(job, run_again=True)
        # On a busy machine, the session may be terminated before it notices the cancellation.
        assert isinstance(query.exception(), psycopg.OperationalError)

    connection.execute("SELECT pg_advisory_xact_lock(1)")
    other.close()


def test_a_worker_reports_only_on_the_jobs_that_are_inspected(connection):
    ignored, expired, inspected = (factories.running_job() for _ in range(3))
    start_inspection(None, expired.id, duration=-MINUTE)
    start_inspection(None, inspected.id, duration=5 * MINUTE)
    start_inspection(None, inspected.id, duration=-MINUTE)
    jobs = ignored, expired, inspected

    assert calls.check(connection, *jobs) == {inspected.id: True}
    assert [calls.renew(connection, job).is_inspected for job in jobs] == [False, False, True]


def test_an_inspection_returns_the_stack_and_a_force_stop_keeps_it(connection):
    job = factories.running_job()

    def answer(execute, sql, *arguments):
        result = execute(sql, *arguments)
        if "request_inspection" in sql:
            report(connection, job, "line")
        return result

    with connections["default"].execute_wrapper(answer):
        assert operations.inspect_job(job).stack == "stack"
    operations.force_stop(job)

    assert JobAttempt.objects.get().traceback == "stack"


def test_an_inspection_belongs_to_one_attempt(connection):
    job = factories.running_job()

    assert report(connection, job, "stale", token=1).inspection is None
    assert report(connection, job, "stale", worker="another").inspection is None
    assert read_inspection(report(connection, job, "line")).log == "line"
    # An earlier report is no answer.
    with pytest.raises(OperationError, match=WORKER):
        operations.inspect_job(job, timeout=0.01)

    ActiveJob.objects.update(fence_token=factories.next_token())
    assert read_inspection(ActiveJob.objects.get()) is None


def test_the_log_is_encrypted_if_the_project_has_a_key(connection, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}

    job = report(connection, factories.running_job(), "IBAN DE89")

    assert "IBAN DE89" not in str(job.inspection)
    assert read_inspection(job).log == "IBAN DE89"
    settings.PGJOBS = {}
    assert (read_inspection(job).stack, read_inspection(job).log) == ("stack", None)


def test_an_inspection_needs_a_timeout_and_no_transaction(connection):
    job = factories.running_job()

    for timeout in (0, "soon", None, "2 days"):
        with pytest.raises(OperationError, match=r"timeout|duration"):
            operations.inspect_job(job, timeout=timeout)
    with transaction.atomic():
        with pytest.raises(OperationError):
            operations.inspect_job(job)
        assert ActiveJob.objects.get().inspect_until is None
