"""A replacement takes the place of a superseded job, however that one ends."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import OperationalError, connections, transaction
from psycopg.errors import SerializationFailure

from django_pgjobs import JobContext, enqueue_batch, operations
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import find_force_stopped
from django_pgjobs.testing import run_jobs
from tests.fixtures.database import TIMEOUT
from tests.producer.payments import DAY, die_after_commit, done, drain, note, pay
from tests.producer.races import start
from tests.store import calls

__all__ = ["done", "note", "pay"]


PAID_ONCE = [3100, ("slip", [3100])]


class TestCancellation:
    @pytest.fixture
    def old(self, connection, pay, note):
        with transaction.atomic():
            batch = enqueue_batch([], on_failure=note.prepare("batch failed"))
            job = pay.using(batch=batch).enqueue(7, 3000)
        note.using(after=job).enqueue("slip")
        note.using(after_failed=job).enqueue("check")
        return start(connection)

    @pytest.mark.slow
    @pytest.mark.parametrize("end", [Outcome.COMPLETED, Outcome.FAILED, Outcome.CANCELLED, None])
    def test_of_a_running_job(self, connection, pay, done, old, end):
        pay.using(replace=True).enqueue(7, 3100)
        operations.cancel(old.id)

        if end is Outcome.COMPLETED:
            assert calls.complete(connection, old) == [old.id]
        elif end:
            calls.end(connection, old, end)
        drain()

        assert done == PAID_ONCE
        assert JobAttempt.objects.get(job_id=old.id).outcome == ("cancelled" if end else "lost")

    def test_a_replaced_job_is_not_run_again(self, pay, done, old):
        pay.using(replace=True).enqueue(7, 3100)

        with pytest.raises(OperationError, match=str(old.id)):
            operations.force_stop(old.id, run_again=True)

        assert ActiveJob.objects.get(pk=old.id).status == "running"

    @pytest.mark.slow
    def test_a_job_that_will_run_again_can_be_replaced(self, pay, done, old):
        assert operations.force_stop(old.id, run_again=True)
        pay.using(replace=True).enqueue(7, 3100)

        drain()
        assert done == PAID_ONCE

    @pytest.mark.slow
    def test_by_a_force_stop(self, connection, pay, done, old):
        new = pay.using(replace=True).enqueue(7, 3100)

        assert operations.force_stop(old.id)

        assert str(new.id) in CompletedJob.objects.get(pk=old.id).error_message
        assert find_force_stopped(connection, [(old.id, old.fence_token)], worker_id=calls.WORKER)
        drain()
        assert done == PAID_ONCE

    @pytest.mark.slow
    @pytest.mark.parametrize("action", [operations.cancel, operations.purge])
    @pytest.mark.parametrize("is_blocked", [True, False])
    def test_after_its_attempt(self, connection, pay, done, old, *, action, is_blocked):
        def correct():
            pay.using(replace=True).enqueue(7, 3100)
            if not is_blocked:
                calls.end(connection, old)

        die_after_commit(correct)
        if is_blocked:
            calls.end(connection, old)

        with connection.transaction():
            connection.execute("SET LOCAL idle_in_transaction_session_timeout = '20s'")
            connection.execute("SELECT FROM job_batches FOR SHARE")
            assert action(old.id).skipped == [old.id]
        assert action(old.id).skipped == []
        drain()

        assert done == PAID_ONCE


class TestSnapshots:
    @pytest.fixture
    def request_payment(self, connection, pay, note, background):
        def request():
            try:
                pay.using(after=note.using(delay=DAY).enqueue("approval")).enqueue(7, 3000)
            finally:
                connections.close_all()

        return lambda: background(request).result(TIMEOUT)

    @pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
    def test_replace_fails_if_it_cannot_see_a_dependent(self, pay, request_payment, level):
        def correct(meanwhile):
            with transaction.atomic(), connections["default"].cursor() as cursor:
                cursor.execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
                ActiveJob.objects.count()
                meanwhile()
                return pay.using(replace=True).enqueue(7, 3100)

        for _ in range(2):
            with pytest.raises(OperationalError) as raised:
                correct(request_payment)
            assert isinstance(raised.value.__cause__, SerializationFailure)
            assert correct(lambda: None).outcome == "replaced"

    def test_jobs_with_different_parents_are_written_at_once(self, pay, note, request_payment):
        with transaction.atomic():
            pay.using(after=note.enqueue("approval")).enqueue(7, 3000)
            request_payment()

        assert ActiveJob.objects.filter(job_name=pay.name).count() == 2


@pytest.mark.parametrize("is_purged", [False, True])
def test_a_callback_gets_no_unneeded_members(db, declare, pay, done, is_purged):
    @declare()
    def summarize(context: JobContext):
        done.append([parent.result for parent in context.parents])

    with transaction.atomic():
        batch = enqueue_batch([], always=summarize.prepare())
        old = pay.using(batch=batch).enqueue(7, -1)
        pay.using(batch=batch, after_failed=old).enqueue(8)
    run_jobs(raise_errors=False)
    pay.using(replace=True).enqueue(7, 3100)
    if is_purged:
        operations.purge(old)
    drain()

    assert done == [3100, [3100]]


@pytest.mark.parametrize(("period", "runs"), [(None, 2), (timedelta(hours=1), 1)])
def test_unique_for_covers_a_batch_whose_members_changed(db, declare, pay, done, *, period, runs):
    @declare(unique_by=[], unique_for=period)
    def report():
        done.append("report")

    enqueue_batch([pay.prepare(7, -1)], on_success=report.prepare())
    run_jobs(raise_errors=False)
    pay.using(replace=True).enqueue(7, 3100)
    enqueue_batch([pay.prepare(7, 3100)], on_success=report.prepare())
    drain()

    assert done == [3100, *["report"] * runs]
