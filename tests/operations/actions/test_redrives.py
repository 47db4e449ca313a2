"""A redrive runs nothing twice or early, and its result says what it did."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from threading import Semaphore

import pytest
from django.db import connection as django_connection
from django.db import transaction

from django_pgjobs import JobContext, enqueue_batch, operations, signals
from django_pgjobs.handler.results import load_parents
from django_pgjobs.maintenance.unblocking.gates import GateKeeper
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob
from django_pgjobs.operations.actions import iter_redrives, redrives
from django_pgjobs.store.gates.dependencies import find_busy_fallbacks
from django_pgjobs.store.gates.hooks import DeclaredHook, declare_hooks
from django_pgjobs.store.operations.administer import keep_cancelled
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.store.rows import select
from tests.worker.dependents import die, fate, held, ids
from tests.worker.turns import Turns, worker

__all__ = ["worker"]

HOUR = timedelta(hours=1)


def status(job) -> str:
    return ActiveJob.objects.get(pk=job.id).status


def dead(worker, request=noop, **arguments):
    job = request.enqueue(**arguments)
    die(worker, *worker.begin())
    return job


@pytest.mark.quick
class TestTimes:
    @pytest.mark.parametrize("is_chosen", [False, True])
    def test_a_dependent_keeps_its_start_time_and_expiry(self, worker, is_chosen):
        approval = noop.enqueue()
        payment = noop.using(after=approval, delay=HOUR, expires=HOUR).enqueue()
        times = ActiveJob.objects.filter(pk=payment.id).values_list("scheduled_at", "expires_at")
        before = times.get()
        die(worker, *worker.begin())

        done = operations.redrive([approval, payment] if is_chosen else [approval])

        assert done.redriven + done.dependents == [approval.id, payment.id]
        assert (done.dependents == [], done.skipped) == (is_chosen, [])
        assert ids(worker.drain()) == [approval.id]
        assert (times.get(), status(payment)) == (before, "scheduled")

    def test_so_does_one_that_was_cancelled_on_request(self, worker):
        approval = noop.enqueue()
        payment = noop.using(after=approval, delay=HOUR).enqueue()
        operations.cancel(payment)

        operations.redrive(payment)

        assert ids(worker.drain()) == [approval.id]
        assert status(payment) == "scheduled"

    def test_so_does_a_job_without_parents(self, worker):
        job = noop.using(delay=HOUR, expires=HOUR).enqueue()
        times = ActiveJob.objects.values_list("status", "scheduled_at", "expires_at")
        before = times.get()
        operations.cancel(job)

        operations.redrive(job)

        assert (worker.drain(), times.get()) == ([], before)

    def test_a_dependent_that_is_due_keeps_its_expiry(self, worker):
        approval = noop.enqueue()
        payment = noop.using(after=approval, expires=HOUR).enqueue()
        expires_at = ActiveJob.objects.get(pk=payment.id).expires_at
        die(worker, *worker.begin())

        operations.redrive(approval)

        assert ActiveJob.objects.get(pk=payment.id).expires_at == expires_at

    def test_a_job_that_was_backing_off_runs_now(self, worker):
        job = noop.enqueue()
        worker.fail(*worker.begin(), delay=HOUR)
        operations.cancel(job)

        operations.redrive(job)

        assert ids(worker.drain()) == [job.id]


@pytest.mark.quick
def test_a_dependent_rejoins_its_group(worker):
    approval = noop.enqueue()
    payment = noop.using(after=approval, group="g").enqueue()
    die(worker, *worker.begin())

    operations.redrive(approval)

    assert select("job_id", "job_places") == [payment.id]


def test_the_callers_lock_timeout_is_restored(db):
    factories.query_value("SELECT set_config('lock_timeout', '77s', true)")

    operations.redrive(factories.cancelled_job())

    assert factories.query_value("SHOW lock_timeout") == "77s"


@pytest.mark.quick
class TestKeys:
    def test_an_uncommitted_duplicate_holds_back_only_its_own_job(self, connection, monkeypatch):
        monkeypatch.setattr(redrives, "_LOCK_TIMEOUT", "50ms")
        taken, free = (factories.cancelled_job(idempotency_key=key).id for key in "ab")

        with connection.transaction():
            connection.execute("SELECT pgjobs_enqueue('tests.noop', idempotency_key => 'a')")
            done = operations.redrive([taken, free])

        assert (done.redriven, done.skipped) == ([free], [taken])

    def test_a_key_is_also_taken_under_a_former_name(self, db, declare):
        @declare(name="new", former_names=["old"])
        def new() -> None: ...

        job = factories.cancelled_job(job_name="old", idempotency_key="k")
        new.using(unique_key="k").enqueue()

        assert operations.redrive(job).conflicting == [job.id]

    def test_each_tenant_has_its_own_keys(self, db):
        jobs = [factories.cancelled_job(tenant_id=one, idempotency_key="k") for one in (7, 8)]

        assert operations.redrive(jobs).redriven == ids(jobs)


@pytest.mark.quick
class TestUniqueFor:
    @pytest.fixture
    def monthly(self, declare):
        @declare(unique_by="employee", unique_for=HOUR)
        def monthly(employee: int) -> None: ...

        return monthly

    def test_a_job_is_left_alone_while_a_completed_one_holds_its_key(self, worker, monthly):
        first = dead(worker, monthly, employee=1)
        monthly.enqueue(employee=1)
        worker.drain()

        done = operations.redrive(first)

        assert (done.redriven, done.conflicting) == ([], [first.id])

    @pytest.mark.parametrize(
        "release",
        [
            "UPDATE job_keys SET expires_at = taken_at",
            "DELETE FROM jobs_completed WHERE status = 'completed'",
        ],
    )
    def test_it_is_redriven_once_the_key_is_free(self, worker, monthly, release):
        first = dead(worker, monthly, employee=1)
        monthly.enqueue(employee=1)
        worker.drain()
        worker.connection.execute(release)

        assert operations.redrive(first).redriven == [first.id]

    def test_a_redriven_job_holds_the_key_against_later_batches_and_enqueues(
        self, worker, monthly, monkeypatch
    ):
        monkeypatch.setattr("django_pgjobs.operations.actions.redrives.BATCH", 1)
        first, second = (dead(worker, monthly, employee=1) for _ in range(2))
        parts = iter_redrives(None, operations.UnsuccessfulFilter(all=True))

        assert next(parts).redriven == [first.id]
        worker.drain()

        assert next(parts).conflicting == [second.id]
        assert monthly.enqueue(employee=1).id == first.id

    def test_a_key_that_another_transaction_is_taking_is_not_waited_for(self, worker, monthly):
        job = dead(worker, monthly, employee=1)

        with worker.connection.transaction():
            worker.connection.execute("SELECT FROM job_keys FOR UPDATE")
            assert operations.redrive(job).conflicting == [job.id]


class TestUnmetConditions:
    @pytest.mark.parametrize("option", ["after", "after_failed"])
    @pytest.mark.parametrize("is_batch", [False, True])
    def test_the_job_is_skipped_and_does_not_end_again(self, worker, option, is_batch):
        parent = enqueue_batch([noop.prepare()]) if is_batch else noop.enqueue()
        job = noop.using(**{option: parent}).enqueue()
        (die if option == "after" else Turns.end)(worker, *worker.begin())

        done = operations.redrive(job)

        assert (done.redriven, done.skipped) == ([], [job.id])
        assert CompletedJob.objects.get(pk=job.id).generation == 0

    @pytest.mark.parametrize("has_finished", [False, True])
    def test_a_dependent_whose_key_is_taken_is_reported(self, worker, has_finished):
        first = noop.enqueue()
        second = noop.using(after=first, unique_key="k").enqueue()
        third = noop.using(after=second).enqueue()
        other = noop.using(after=first).enqueue()
        die(worker, *worker.begin())
        holder = noop.using(unique_key="k", delay=HOUR).enqueue()

        done = operations.redrive(first)

        assert (done.dependents, done.conflicting) == ([other.id], [second.id])
        assert CompletedJob.objects.get(pk=third.id).generation == 0
        if has_finished:
            worker.drain()
        operations.cancel(holder)
        done = operations.redrive(second)
        assert (done.redriven, done.dependents) == ([second.id], [third.id])
        assert ids(worker.drain())[-1] == third.id


@pytest.mark.quick
class TestReports:
    def test_a_locked_dependent_is_skipped(self, connect, worker):
        approval = noop.enqueue()
        payment = noop.using(after=approval).enqueue()
        die(worker, *worker.begin())
        other = connect()

        with other.transaction():
            other.execute("SELECT FROM jobs_completed WHERE id = %s FOR UPDATE", [payment.id])
            done = operations.redrive(approval)

        assert (done.redriven, done.skipped) == ([approval.id], [payment.id])

    def test_a_dependent_is_not_also_skipped_by_a_later_batch(self, worker):
        approval = noop.enqueue()
        payment = noop.using(after=approval).enqueue()
        die(worker, *worker.begin())

        total = operations.Redrive.sum(map(operations.redrive, (approval, payment)))

        assert (total.dependents, total.skipped) == ([payment.id], [])
        assert AuditEntry.objects.get().details["ids"] == [approval.id, payment.id]


class TestCancellingADependent:
    def test_it_does_not_come_back_with_its_parent(self, worker):
        approval = noop.enqueue()
        payment = noop.using(after=approval).enqueue()
        noop.using(after=payment).enqueue()
        die(worker, *worker.begin())

        done = operations.cancel([approval, payment], reason="Left")

        assert (done.cancelled, done.skipped) == ([payment.id], [approval.id])
        assert "Left" in fate(payment)[1]
        assert operations.cancel(payment).skipped == [payment.id]
        assert operations.redrive(approval).dependents == []

    def test_its_end_is_not_signaled_again(self, worker):
        payment = noop.using(after=noop.enqueue()).enqueue()
        die(worker, *worker.begin())
        sent = []

        def receiver(job_ids, **_):
            sent.extend(job_ids)

        signals.jobs_cancelled.connect(receiver)
        try:
            assert payment.cancel()
        finally:
            signals.jobs_cancelled.disconnect(receiver)
        assert sent == []

    @pytest.mark.parametrize("polls", [1, 3])
    def test_it_waits_for_an_open_redrive(self, worker, polls):
        approval = dead(worker)
        payment = noop.using(after=approval).enqueue()
        polled = Semaphore(0)

        def count_polls(execute, sql, *arguments):
            if "find_contended" in sql:
                polled.release()
            return execute(sql, *arguments)

        def cancel():
            with closing(django_connection), django_connection.execute_wrapper(count_polls):
                return operations.cancel(payment)

        with ThreadPoolExecutor(1) as thread, transaction.atomic():
            operations.redrive(approval)
            done = thread.submit(cancel)
            assert all(polled.acquire(timeout=30) for _ in range(polls))

        assert done.result().cancelled == [payment.id]
        assert ids(worker.drain()) == [approval.id]

    def test_not_even_if_the_redrive_has_already_found_it(self, worker):
        approval = noop.enqueue()
        payment = noop.using(after=approval).enqueue()
        die(worker, *worker.begin())

        def cancel_after_search(execute, sql, *arguments):
            result = execute(sql, *arguments)
            if "find_dependents" in sql:
                keep_cancelled(worker.connection, [payment.id], reason="Left")
            return result

        with django_connection.execute_wrapper(cancel_after_search):
            assert operations.redrive(approval).dependents == []
        assert fate(payment) == ("cancelled", "Left")


class TestJobsThatFollowAFailure:
    @pytest.mark.quick
    @pytest.mark.parametrize("succeeds", [False, True])
    @pytest.mark.parametrize("delay", [None, HOUR])
    def test_a_fallback_that_has_not_started_waits_again(self, worker, delay, succeeds):
        wire = noop.enqueue()
        check = noop.using(after_failed=wire, delay=delay).enqueue()
        die(worker, *worker.begin())

        operations.redrive(wire)

        assert held() == {check.id: f"job {wire.id}"}
        (Turns.end if succeeds else die)(worker, *worker.begin())
        if succeeds:
            assert fate(check) == ("cancelled", "Not run, because nothing failed.")
        else:
            assert status(check) == ("scheduled" if delay else "pending")

    def test_the_callbacks_of_a_batch_wait_again(self, worker):
        enqueue_batch([noop.prepare()], on_failure=noop.prepare(), always=noop.prepare())
        (member,) = worker.begin()
        die(worker, member)

        operations.redrive(member.id)

        again, always = worker.drain()
        assert again.id == member.id
        assert [one.status for one in load_parents(always.id)] == ["completed"]

    def test_a_fallback_is_not_unblocked_during_the_redrive(self, connection, worker):
        wire = noop.enqueue()
        check = noop.using(after_failed=wire).enqueue()
        worker.unblocker.unblock = lambda *_: None
        die(worker, *worker.begin())

        with transaction.atomic():
            operations.redrive(wire)
            GateKeeper(listen=False).run_once(connection, batch_size=100)

        assert held() == {check.id: f"job {wire.id}"}

    def test_nor_is_one_that_is_enqueued_meanwhile(self, worker):
        wire = dead(worker)

        def enqueue_fallback():
            with closing(django_connection):
                return noop.using(after_failed=wire).enqueue()

        with transaction.atomic(), ThreadPoolExecutor(1) as thread:
            operations.redrive(wire)
            check = thread.submit(enqueue_fallback).result()

        assert held() == {check.id: f"job {wire.id}"}

    def test_a_fallback_that_is_retrying_waits_again(self, worker):
        wire = noop.enqueue()
        check = noop.using(after_failed=wire).enqueue()
        die(worker, *worker.begin())
        worker.fail(*worker.begin(), delay=HOUR)

        operations.redrive(wire)

        assert held() == {check.id: f"job {wire.id}"}

    @pytest.mark.parametrize("is_batch", [False, True])
    def test_a_job_is_not_redriven_while_its_fallback_is_in_flight(self, worker, is_batch):
        parent = enqueue_batch([noop.prepare()]) if is_batch else noop.enqueue()
        noop.using(after_failed=parent).enqueue()
        (wire,) = worker.begin()
        die(worker, wire)
        (check,) = worker.begin()

        assert find_busy_fallbacks(worker.connection, [wire.id]) == {wire.id: check.id}
        assert operations.redrive(wire.id).skipped == [wire.id]
        die(worker, check)
        assert operations.redrive(wire.id).redriven == [wire.id]

    def test_nor_while_its_fallback_is_locked(self, worker):
        wire = dead(worker)
        noop.using(after_failed=wire).enqueue()

        with worker.connection.transaction():
            worker.connection.execute("SELECT FROM jobs_active FOR UPDATE")
            assert operations.redrive(wire).skipped == [wire.id]

    def test_nor_while_its_fallback_is_between_two_steps(self, worker, declare):
        @declare()
        def by_check(context: JobContext) -> None:
            context.sleep("clearing", HOUR)

        wire = dead(worker)
        by_check.using(after_failed=wire).enqueue()
        run_jobs()

        assert operations.redrive(wire).skipped == [wire.id]

    def test_a_dependent_does_not_come_back_while_its_fallback_is_in_flight(self, worker):
        approval = dead(worker)
        wire = noop.using(after=approval).enqueue()
        noop.using(after_failed=wire).enqueue()
        worker.begin()

        done = operations.redrive(approval)

        assert (done.redriven, done.skipped) == ([approval.id], [wire.id])

    def test_a_fallback_can_redrive_its_own_parent(self, worker, declare):
        @declare()
        def repair(context: JobContext) -> None:
            operations.redrive(context.parents[0].id)

        wire = dead(worker)
        repair.using(after_failed=wire).enqueue()

        run_jobs()

        assert fate(wire)[0] == "completed"

    def test_a_fallback_gives_way_in_its_group(self, worker):
        wire = noop.using(group="g").enqueue()
        noop.using(after_failed=wire, group="g").enqueue()
        die(worker, *worker.begin())
        worker.connection.execute("UPDATE job_places SET place = -abs(place)")

        operations.redrive(wire)

        assert not worker.connection.execute("SELECT FROM job_places WHERE place < 0").fetchall()
        assert ids(worker.drain()) == [wire.id]

    def test_a_hook_is_cancelled_instead_of_waiting(self, worker):
        hook = DeclaredHook(job_name="tests.noop", hook_name="tests.hook", queue="default")
        declare_hooks(worker.connection, [hook])
        job = dead(worker)

        operations.redrive(job)

        assert (ActiveJob.objects.get().pk, held()) == (job.id, {})
