"""Unique jobs: one for many requests, while it is unfinished or for a period."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from queue import Queue
from threading import Barrier

import pytest
from django.db import connection as django
from django.db import connections, transaction

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.maintenance.unblocking.gates import GatePruner
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations.actions import cancel
from django_pgjobs.producer.inserting import MIN_JOBS_FOR_COPY
from django_pgjobs.store.steps.children import request_cancellation
from django_pgjobs.testing import advance, make_job, run_jobs
from tests.app.jobs import noop
from tests.factories import pending_job
from tests.fixtures.database import TIMEOUT, wait_until_blocked
from tests.store.calls import claim_jobs, complete
from tests.store.rows import OTHER, add_key

pytestmark = pytest.mark.quick

HOUR = timedelta(hours=1)


@pytest.fixture
def sync(declare):
    """Return a job that is unique per order."""

    @declare(unique_by="order")
    def sync(order: int = 0, *, note: str = "") -> None:
        """Do nothing."""

    return sync


@pytest.fixture
def remind(declare):
    """Return a job that is unique per order for an hour."""

    @declare(unique_by="order", unique_for=HOUR)
    def remind(order: int = 0, *, note: str = "") -> None:
        """Do nothing."""

    return remind


def in_own_connection(function, *args):
    try:
        return function(*args)
    finally:
        connections.close_all()


class TestUntilFinished:
    def test_there_is_one_for_each_value(self, db, sync):
        first, other = sync.enqueue(order=7, note="a"), sync.enqueue(order=8)
        again = sync.enqueue(7, note="b")

        assert (first.created, other.created, again.created) == (True, True, False)
        assert again.id == first.id
        assert ActiveJob.objects.get(pk=first.id).idempotency_key == "order=7"
        run_jobs()
        assert sync.enqueue(order=7).created

    def test_an_omitted_argument_counts_as_its_default(self, db, sync):
        assert sync.enqueue().id == sync.enqueue(order=0).id

    def test_each_tenant_has_its_own(self, db, sync):
        assert sync.using(tenant=1).enqueue().id != sync.using(tenant=2).enqueue().id

    def test_an_explicit_key_takes_precedence(self, db, sync):
        sync.enqueue(order=7)

        assert sync.using(unique_key="forced").enqueue(order=7).created

    def test_without_arguments_there_is_one_for_all(self, db, declare):
        @declare(unique_by=[])
        def rebuild(reason: str) -> None:
            """Do nothing."""

        assert rebuild.enqueue("a").id == rebuild.enqueue("b").id
        assert ActiveJob.objects.get().idempotency_key == "*"

    def test_a_single_enqueue_is_one_statement(self, db, sync, django_assert_num_queries):
        with django_assert_num_queries(1):
            sync.enqueue(order=7)

    def test_a_bulk_insert_has_one_for_each_value(self, db, sync):
        jobs = enqueue_many(sync.prepare(order=number % 5) for number in range(150))

        assert [job.created for job in jobs] == [number < 5 for number in range(150)]
        assert ActiveJob.objects.count() == 5

    def test_a_large_bulk_insert_finds_duplicates_among_jobs_without_keys(self, db, sync):
        ids = [sync.enqueue(7).id, sync.enqueue(8).id]

        jobs = enqueue_many(
            [noop.prepare()] * MIN_JOBS_FOR_COPY + [sync.prepare(7), sync.prepare(8)]
        )

        assert [job.id for job in jobs[MIN_JOBS_FOR_COPY:]] == ids

    def test_a_bulk_insert_finds_a_duplicate_whose_key_a_dependent_shares(self, db, sync):
        holder = sync.enqueue(7)
        sync.using(after=holder).enqueue(7)

        other, duplicate = enqueue_many([noop.prepare(), sync.prepare(7)])

        assert (other.created, duplicate.id) == (True, holder.id)

    def test_callbacks_that_wait_for_different_jobs_are_both_written(self, db, sync):
        for parent in (noop.enqueue(), noop.enqueue()):
            enqueue_batch([sync.prepare(7)], always=sync.using(after=parent).prepare(8))

        assert ActiveJob.objects.filter(payload__order=8).count() == 2

    def test_a_batch_waits_for_a_job_that_is_there(self, db, sync):
        holder = sync.enqueue(order=7)

        enqueue_batch([sync.prepare(order=7)], always=sync.prepare(order=7, note="callback"))

        first, callback = run_jobs()
        assert first.job.pk == holder.id
        assert callback.job.payload["note"] == "callback"

    def test_a_job_that_waits_for_others_is_written(self, db, sync):
        first = sync.enqueue(order=7)

        assert sync.using(after=first).enqueue(order=7).created


class TestForAPeriod:
    def test_it_holds_when_the_job_has_finished(self, db, remind):
        first = remind.enqueue(order=7)
        while_it_waits = remind.enqueue(order=7)
        run_jobs()
        advance("59 minutes")
        after_it_has_run = remind.enqueue(order=7)
        advance("2 minutes")
        later = remind.enqueue(order=7)

        assert {first.id} == {while_it_waits.id, after_it_has_run.id}
        assert (while_it_waits.created, after_it_has_run.created) == (False, False)
        assert later.created
        assert remind.enqueue(order=8).created

    def test_a_bulk_insert_finds_successes_that_are_days_apart(self, db, declare):
        @declare(unique_by="order", unique_for="30 days")
        def remind(order: int) -> None:
            """Do nothing."""

        ids = []
        for order in (7, 8):
            ids.append(remind.enqueue(order).id)
            run_jobs()
            advance("3 days")

        assert [job.id for job in enqueue_many(remind.prepare(order) for order in (7, 8))] == ids

    def test_each_tenant_has_its_own_period(self, db, remind):
        first = remind.using(tenant=1).enqueue(order=7)
        run_jobs()

        assert remind.using(tenant=2).find(order=7) is None
        second = remind.using(tenant=2).enqueue(order=7)
        run_jobs()

        assert second.created
        assert remind.using(tenant=1).enqueue(order=7).id == first.id
        assert remind.using(tenant=2).enqueue(order=7).id == second.id

    def test_a_job_that_takes_longer_holds_it_longer(self, db, remind):
        first = remind.enqueue(order=7)
        advance("2 hours")

        assert remind.enqueue(order=7).id == first.id

    @pytest.mark.parametrize("status", ["dead", "cancelled"])
    def test_an_unsuccessful_job_does_not_hold_the_key(self, db, remind, status):
        failed = make_job(remind, status, order=7)

        again = remind.enqueue(order=7)

        assert again.created
        assert again.id != failed.pk
        assert remind.enqueue(order=7).id == again.id

    def test_a_deleted_job_does_not_hold_the_key(self, db, remind):
        """Django's flush between tests empties the tables of models only."""
        remind.enqueue(order=7)
        run_jobs()
        CompletedJob.objects.all().delete()

        assert remind.enqueue(order=7).created

    def test_a_bulk_insert_has_one_for_each_value(self, db, remind):
        held = remind.enqueue(order=1)
        run_jobs()

        jobs = enqueue_many(remind.prepare(order=number % 3) for number in range(6))

        assert [job.created for job in jobs] == [True, False, True, False, False, False]
        assert [job.id for job in jobs[:3]] == [job.id for job in jobs[3:]]
        assert jobs[1].id == held.id

    def test_all_arguments_count_where_none_are_named(self, db, declare):
        @declare(unique_for=HOUR)
        def report(shop: int, *, year: int = 2026) -> None:
            """Do nothing."""

        assert report.enqueue(1).id == report.enqueue(1, year=2026).id
        assert report.enqueue(1, year=2025).created

    def test_a_rolled_back_job_takes_no_key(self, db, remind):
        with transaction.atomic():
            remind.enqueue(order=7)
            transaction.set_rollback(True)

        assert remind.enqueue(order=7).created

    def test_finding_a_taken_key_locks_nothing(self, tables, remind, connection):
        remind.enqueue(order=7)
        run_jobs()

        with transaction.atomic():
            assert not remind.enqueue(order=7).created
            connection.execute("SELECT FROM job_keys FOR UPDATE NOWAIT")

    def test_concurrent_enqueues_create_one_job(self, tables, remind):
        barrier = Barrier(6)

        def enqueue():
            with transaction.atomic():
                barrier.wait(TIMEOUT)
                return remind.enqueue(order=7)

        with ThreadPoolExecutor(6) as pool:
            futures = [pool.submit(in_own_connection, enqueue) for _ in range(6)]
            jobs = [future.result(TIMEOUT) for future in futures]

        assert sum(job.created for job in jobs) == 1
        assert len({job.id for job in jobs}) == 1

    def test_it_holds_for_an_enqueue_that_waited_until_the_job_finished(
        self, tables, remind, connection, background
    ):
        """The second enqueue must recheck the key, not only the job."""

        def enqueue():
            django.ensure_connection()
            connected.put(django.connection)
            return remind.enqueue(order=7)

        connected = Queue()
        with transaction.atomic():
            first = remind.enqueue(order=7)
            future = background(in_own_connection, enqueue)
            wait_until_blocked(connection, connected.get(timeout=TIMEOUT))
            complete(django, *claim_jobs(django).jobs)

        second = future.result(TIMEOUT)

        assert (second.id, second.created) == (first.id, False)

    def test_keys_are_deleted_when_their_period_is_over(self, tables, remind, connection):
        remind.enqueue(order=7)
        run_jobs()
        advance("30 minutes")
        remind.enqueue(order=8)
        advance("31 minutes")

        GatePruner().run_once(connection, batch_size=100)

        kept = connection.execute("SELECT idempotency_key FROM job_keys").fetchall()
        assert kept == [("order=8",)]

    def test_a_cancelled_job_frees_its_key_for_the_same_bulk_insert(self, db, remind):
        cancel(None, [remind.enqueue(order=7).id])

        jobs = enqueue_many(remind.prepare(order=order) for order in (7, 8, 7))

        assert [job.created for job in jobs] == [True, True, False]


@pytest.mark.parametrize("name", ["sync", "remind"])
def test_a_bulk_insert_takes_the_keys_of_cancelled_children(db, request, name):
    job = request.getfixturevalue(name)
    jobs = [job.prepare(order) for order in (7, 8, 9)]
    enqueue_many(jobs)
    ActiveJob.objects.exclude(payload__order=8).update(meta={"workflows": [str(OTHER)]})
    request_cancellation(django, [OTHER], token="t", tenants=None)

    assert job.enqueue(7).created
    assert [one.created for one in enqueue_many(jobs)] == [False, False, True]


def test_a_key_prefers_the_current_name_and_covers_every_former_one(db, declare):
    @declare(name="new", former_names=["old", "older"], unique_by="order")
    def sync(order: int): ...

    holders = [
        pending_job(job_name=name, idempotency_key=f"order={order}").id
        for name, order in (("old", 7), ("new", 7), ("older", 8))
    ]

    assert [sync.enqueue(order).id for order in (7, 8)] == holders[1:]
    assert [sync.find(order=order).id for order in (7, 8)] == holders[1:]


def test_find_returns_none_if_a_period_has_outlasted_its_job(db, remind):
    add_key(OTHER, job_name=remind.name, idempotency_key="order=7")

    assert remind.find(order=7) is None


def test_find_rejects_an_argument_that_is_not_in_the_key(sync):
    with pytest.raises(InvalidPayload, match="note"):
        sync.find(order=7, note="a")
