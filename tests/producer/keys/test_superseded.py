"""Arguments that a newer job has superseded never start another attempt."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connections, transaction

from django_pgjobs import JobContext, enqueue_batch, enqueue_many, operations
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.unblocking.gates import GatePruner
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.producer.keys import replacement
from django_pgjobs.states import Outcome
from django_pgjobs.testing import advance, enqueued, run_jobs
from tests.fixtures.database import TIMEOUT
from tests.producer.payments import DAY, die_after_commit, done, drain, note, pay
from tests.producer.races import after_look, start, wait_for_a_waiter
from tests.store import calls
from tests.worker.turns import Turns

__all__ = ["done", "note", "pay"]


class TestReplace:
    def test_a_job_that_backs_off_is_cancelled_and_frees_its_group(self, connection, pay, done):
        old = pay.using(group="a").enqueue(7, -1)
        run_jobs(raise_errors=False)

        new = pay.using(replace=True, group="a").enqueue(7, 3100)
        run_jobs()

        row = CompletedJob.objects.get(pk=old.id)
        assert (new.outcome, row.status, done) == ("added", "cancelled", [3100])
        assert str(new.id) in row.error_message

    @pytest.mark.parametrize("max_attempts", [1, 3])
    @pytest.mark.parametrize("end", [Outcome.FAILED, Outcome.SNOOZED, Outcome.RELEASED, None])
    def test_a_running_attempt_is_the_last(self, connection, pay, done, end, max_attempts):
        old = pay.using(max_attempts=max_attempts).enqueue(7, 3000)
        running = start(connection)
        die_after_commit(lambda: pay.using(replace=True).enqueue(7, 3100))
        run_jobs()

        if end:
            calls.end(connection, running, end)
        drain()

        assert (done, CompletedJob.objects.get(pk=old.id).status) == ([3100], "cancelled")

    @pytest.mark.slow
    def test_an_attempt_that_ends_before_the_commit_is_the_last(self, connection, pay, done):
        pay.enqueue(7, 3000)
        running = start(connection)
        connection.execute("SET lock_timeout = '5s'")

        die_after_commit(
            lambda: (pay.using(replace=True).enqueue(7, 3100), calls.end(connection, running))
        )
        drain()

        assert done == [3100]

    def test_it_waits_until_a_claimed_retry_starts_or_is_requeued(
        self, connection, pay, monkeypatch
    ):
        pay.enqueue(7, 3000)
        calls.end(connection, start(connection), Outcome.RELEASED, delay=timedelta(0))
        (retry,) = calls.claim_jobs(connection).jobs
        monkeypatch.setattr(replacement, "STARTS_WITHIN", DAY)

        with after_look(9, lambda: calls.end(connection, retry, Outcome.RELEASED)):
            pay.using(replace=True).enqueue(7, 3100)

        assert enqueued(pay) == [{"employee": 7, "amount": 3100}]

    @pytest.mark.slow
    @pytest.mark.parametrize("max_attempts", [1, 3])
    def test_a_redrive_is_refused(self, connection, pay, max_attempts):
        old = pay.using(max_attempts=max_attempts).enqueue(7, -1)
        run_jobs(raise_errors=False)
        pay.using(replace=True).enqueue(7, 3100)
        drain()
        GatePruner().run_once(connection, batch_size=100)

        assert list(operations.redrive([old.id]).conflicting) == [old.id]

    def test_a_later_skip_in_the_same_call_loses_no_correction(self, db, pay, done):
        pay.enqueue(7, -1)
        run_jobs(raise_errors=False)
        replacing = pay.using(replace=True)

        enqueue_many([replacing.prepare(7, 1), replacing.using(if_started="skip").prepare(7, 2)])
        drain()

        assert done == [2]

    def test_a_later_job_is_not_superseded(self, connection, pay, done):
        pay.using(replace=True).enqueue(7, 3100)
        run_jobs()
        pay.enqueue(7, 3200)
        calls.end(connection, start(connection))

        drain()

        assert done == [3100, 3200]

    def test_a_workflow_stops_between_steps(self, db, declare, done):
        @declare(unique_by=[])
        def transfer(context: JobContext, amount: int):
            context.step("reserve", lambda: done.append(("reserve", amount)))
            context.sleep("clearing", DAY)
            done.append(("send", amount))

        transfer.enqueue(1)
        run_jobs()
        transfer.using(replace=True).enqueue(2)
        drain()

        assert done == [("reserve", 1), ("reserve", 2), ("send", 2)]


class TestDependents:
    @pytest.mark.parametrize("parent", ["job", "batch", "outsider"])
    @pytest.mark.parametrize(
        ("amount", "expected"), [(3100, ("slip", [3100])), (-2, ("check", []))]
    )
    def test_they_follow_the_new_job(self, db, pay, note, done, *, parent, amount, expected):
        awaited = None if parent == "batch" else pay.enqueue(7, -1)
        if parent != "job":
            awaited = enqueue_batch([pay.prepare(7, -1)])
        note.using(after=awaited).enqueue("slip")
        note.using(after_failed=awaited).enqueue("check")
        run_jobs(raise_errors=False)

        pay.using(replace=True, delay=DAY, max_attempts=1).enqueue(7, amount)

        assert run_jobs() == []
        assert parent == "job" or awaited.progress().unfinished == 1
        drain()
        assert [one for one in done if isinstance(one, tuple)] == [expected]
        assert done.count("hook") == (amount < 0)

    def test_they_come_back_with_a_redrive_of_the_new_job(self, db, pay, note, done):
        note.using(after=pay.enqueue(7, -1)).enqueue("slip")
        run_jobs(raise_errors=False)
        new = pay.using(replace=True).enqueue(7, 3100)
        new.cancel()
        drain()

        operations.redrive([new.id])
        drain()

        assert done == ["hook", 3100, ("slip", [3100])]

    @pytest.mark.slow
    def test_a_locked_batch_delays_only_the_cancellation(self, connection, pay, note, done):
        enqueue_batch([pay.prepare(7, -1)], on_success=note.prepare("slip"))
        run_jobs(raise_errors=False)

        with connection.transaction():
            connection.execute("SELECT FROM job_batches FOR SHARE")
            pay.using(replace=True).enqueue(7, 3100)
            run_jobs()
            assert done == [3100]
        drain()

        assert done == [3100, ("slip", [3100])]


class TestHolders:
    @pytest.fixture
    def running(self, connection, pay):
        pay.enqueue(7, 3000)
        connection.execute("SET lock_timeout = '5s'")
        return start(connection)

    def test_the_old_job_holds_the_key_while_it_runs(self, pay, running):
        new = pay.using(replace=True).enqueue(7, 3100)
        new.cancel()

        assert pay.enqueue(7).id == running.id
        assert enqueue_many([pay.prepare(7), pay.prepare(8)])[0].id == running.id
        assert list(operations.redrive([new.id]).conflicting) == [new.id]

    def test_the_new_job_holds_it_even_if_the_caller_dies(self, connection, pay, running):
        new = die_after_commit(lambda: pay.using(replace=True).enqueue(7, 3100))
        calls.complete(connection, running)

        assert pay.enqueue(7).id == new.id

    def test_an_open_replace_lets_the_old_job_finish(self, connection, pay, running):
        with transaction.atomic():
            new = pay.using(replace=True).enqueue(7, 3100)
            assert calls.complete(connection, running) == [running.id]

        in_sql = "SELECT pgjobs_enqueue(%s, idempotency_key => 'employee=7')"
        assert connection.execute(in_sql, [pay.name]).fetchone() == (new.id,)

    @pytest.mark.slow
    @pytest.mark.parametrize(("replaces", "paid"), [(False, 3100), (True, 3200)])
    def test_a_request_after_that_adds_no_payment(
        self, connection, pay, running, done, background, *, replaces, paid
    ):
        def request():
            try:
                return pay.using(replace=replaces).enqueue(7, 3200)
            finally:
                connections.close_all()

        with transaction.atomic():
            pay.using(replace=True).enqueue(7, 3100)
            calls.complete(connection, running)
            other = background(request)
            if replaces:
                wait_for_a_waiter(connection)
            else:
                other.result(TIMEOUT)
        assert other.result(TIMEOUT).outcome == ("replaced" if replaces else "created")
        drain()

        assert done == [paid]


class TestDebounce:
    @pytest.fixture
    def index(self, declare, done):
        @declare(unique_by=[], debounce="1m", backoff=DAY)
        def index(context: JobContext, version: int):
            done.append(version)
            if done == [1]:
                raise ValueError(version)

        return index.using(delay=timedelta(0))

    @pytest.mark.slow
    @pytest.mark.parametrize("max_attempts", [1, 3])
    def test_no_retry_or_redrive_follows_a_newer_run(self, connection, index, done, max_attempts):
        old = index.using(max_attempts=max_attempts).enqueue(1)
        run_jobs(raise_errors=False)
        index.enqueue(2)
        run_jobs()
        GatePruner().run_once(connection, batch_size=100)

        drain()

        assert (done, list(operations.redrive([old.id]).conflicting)) == ([1, 2], [old.id])

    def test_a_job_is_retried_until_the_newer_one_starts(self, db, index, done):
        index.enqueue(1)
        run_jobs(raise_errors=False)
        index.using(delay=9 * DAY).enqueue(2)
        advance(3 * DAY)

        run_jobs()

        assert done == [1, 1]

    def test_a_redriven_job_does_not_follow_a_newer_run(self, db, index, done):
        old = index.using(delay=DAY).enqueue(0)
        old.cancel()
        operations.redrive([old.id])

        assert index.enqueue(2).created
        drain()

        assert done == [2]

    @pytest.mark.slow
    def test_the_newer_job_is_retried_if_its_worker_dies_at_once(self, connection, index, done):
        worker = Turns(connection, registry)
        index.enqueue(0)
        old = worker.claims.claim(connection, 1)
        index.enqueue(2)
        worker.end(*worker.admission.admit(connection, old))
        calls.claim_jobs(connection)

        drain()

        assert done == [2]

    def test_a_bulk_insert_keeps_the_options_of_the_first(self, db, index):
        enqueue_many([index.using(priority=1).prepare(1), index.using(delay=DAY).prepare(2)])

        row = ActiveJob.objects.get()
        assert (row.priority, row.status, row.payload) == (1, "scheduled", {"version": 2})


class TestMove:
    def test_a_job_that_its_new_name_would_supersede_is_refused(self, connection, declare, pay):
        @declare()
        def pay_salary(employee: int, amount: int): ...

        older = pay_salary.using(delay=DAY).enqueue(7, 3000)
        pay.using(replace=True).enqueue(7, 3100)
        newer = pay_salary.using(delay=DAY).enqueue(7, 3200)
        run_jobs()

        result = operations.move([older, newer], job=pay)

        assert ([*dict(result.refused)], result.moved) == ([older.id], [newer.id])

    def test_a_redriven_debounced_job_is_refused(self, connection, declare, pay):
        @declare(unique_by="employee", debounce=DAY)
        def index(employee: int): ...

        job = index.enqueue(7)
        job.cancel()
        job.redrive()

        assert [*dict(operations.move(job, job=pay).refused)] == [job.id]


def test_the_first_attempt_of_a_debounced_job_can_be_superseded(connection, declare):
    @declare(unique_by="document", debounce=DAY)
    def index(document: int, version: int):
        if version == 1:
            index.using(delay=0).enqueue(document, 2)
            run_jobs()
            raise ValueError(version)

    old = index.using(delay=0, max_attempts=1).enqueue(7, 1)
    run_jobs(raise_errors=False)

    assert CompletedJob.objects.get(pk=old.id).status == "cancelled"


@pytest.mark.parametrize("is_redriven", [False, True])
@pytest.mark.parametrize("delay", [0, DAY])
def test_any_start_of_a_debounced_job_supersedes_cancelled_ones(
    connection, declare, delay, is_redriven
):
    @declare(unique_by="document", debounce=DAY)
    def index(document: int, version: int): ...

    old = index.using(delay=delay).enqueue(7, 1)
    old.cancel()
    new = index.using(delay=0).enqueue(7, 2)
    if is_redriven:
        new.cancel()
        new.redrive()
    run_jobs()

    assert operations.redrive(old).conflicting == [old.id]
