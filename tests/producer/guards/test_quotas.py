"""Backpressure: jobs over a quota are rejected, and the transaction stays usable."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from threading import Barrier

import pytest
from django.db import connections, transaction

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.exceptions import TooManyJobs
from django_pgjobs.maintenance.quotas import BacklogCounter, QuotaKeeper
from django_pgjobs.models import ActiveJob, Quota
from django_pgjobs.store.quotas import count_pending_jobs
from tests import factories
from tests.app.jobs import noop
from tests.fixtures.database import TIMEOUT
from tests.store.rows import insert

pytestmark = pytest.mark.quick

MINUTE = timedelta(minutes=1)


def is_refused(job=noop) -> bool:
    try:
        job.enqueue()
    except TooManyJobs:
        return True
    return False


def count_pending() -> None:
    """Count as maintenance does every second."""
    Quota.objects.update(counted_at=None)
    QuotaKeeper().run_once(connections["default"].connection, batch_size=100)


class TestPerMinute:
    def test_the_rate_in_the_settings_of_a_tenant_is_a_quota_beside_the_others(self, db):
        quota = Quota.objects.create(max_enqueue_per_minute=3)
        factories.TenantConfigFactory(tenant_id=quota.pk, max_enqueue_per_minute=2)
        tenant = noop.using(tenant=quota.pk)

        assert [is_refused(tenant) for _ in range(3)] == [False, False, True]
        assert [is_refused() for _ in range(2)] == [False, True]

    def test_excess_jobs_are_rejected_and_the_transaction_stays_usable(self, db):
        Quota.objects.create(tenant_id=7, max_enqueue_per_minute=2)
        tenant = noop.using(tenant=7)
        with transaction.atomic():
            tenant.enqueue()
            tenant.using(queue="mail").enqueue()

            with pytest.raises(TooManyJobs) as refused:
                tenant.enqueue()

            assert not is_refused(noop.using(tenant=8))
        assert refused.match(r"\b2 jobs.*tenant 7\b.*minute")
        assert timedelta(seconds=30) < refused.value.retry_after <= timedelta(seconds=61)
        assert ActiveJob.objects.count() == 3

    def test_there_is_room_again_when_the_first_are_a_minute_old(self, db, connection):
        Quota.objects.create(max_enqueue_per_minute=3)
        noop.enqueue()
        with connections["default"].cursor() as cursor:
            cursor.execute("UPDATE enqueue_counts SET counted_at = counted_at - interval '50 s'")
        enqueue_many([noop.prepare()] * 2)

        with pytest.raises(TooManyJobs) as refused:
            noop.enqueue()

        assert refused.value.retry_after < timedelta(seconds=12)
        with connections["default"].cursor() as cursor:
            cursor.execute("UPDATE enqueue_counts SET counted_at = counted_at - interval '11 s'")
        assert not is_refused()
        assert is_refused()

    def test_a_bulk_insert_is_admitted_or_rejected_as_a_whole(self, db):
        Quota.objects.create(queue_name="default", max_enqueue_per_minute=10)

        with pytest.raises(TooManyJobs, match=r"\b10\b.*'default'.*\b11\b") as refused:
            enqueue_many([noop.prepare()] * 11)

        assert refused.value.retry_after is None
        assert len(enqueue_many([noop.prepare()] * 10)) == 10

    def test_every_job_of_repeated_bulk_inserts_counts(self, db):
        Quota.objects.create(max_enqueue_per_minute=6)

        for _ in range(3):
            enqueue_many([noop.prepare()] * 2)

        assert is_refused()

    def test_the_rate_of_a_tenant_counts_all_queues_of_a_bulk_insert(self, db):
        factories.TenantConfigFactory(tenant_id=7, max_enqueue_per_minute=1)

        with pytest.raises(TooManyJobs):
            enqueue_many(noop.using(tenant=7, queue=queue).prepare() for queue in "ab")

    def test_the_quota_with_the_longest_wait_is_reported(self, db):
        Quota.objects.create(max_enqueue_per_minute=2)
        Quota.objects.create(queue_name="mail", max_enqueue_per_minute=1)
        noop.enqueue()

        with pytest.raises(TooManyJobs, match="'mail'") as refused:
            enqueue_many([noop.using(queue="mail").prepare()] * 2)

        assert refused.value.retry_after is None

    def test_a_correction_does_not_exempt_the_other_jobs_of_its_call(self, db):
        first, second = (noop.using(unique_key=key) for key in "ab")
        enqueue_many([first.prepare(), second.prepare()])
        Quota.objects.create(max_enqueue_per_minute=0)

        for other in (noop, second):
            with pytest.raises(TooManyJobs):
                enqueue_many([first.using(replace=True).prepare(), other.prepare()])

    def test_every_enqueue_of_a_debounced_job_counts(self, db, declare):
        @declare(debounce=MINUTE)
        def index() -> None: ...

        Quota.objects.create(max_enqueue_per_minute=1)

        assert [is_refused(index), is_refused(index)] == [False, True]

    def test_a_bulk_insert_is_told_to_wait_until_all_its_jobs_fit(self, db):
        quota, now = Quota.objects.create(max_enqueue_per_minute=2), factories.server_now()
        # In the future, so that neither count expires during the test.
        for minutes in (10, 60):
            insert(
                "enqueue_counts",
                quota_id=quota.pk,
                counted_at=now + minutes * MINUTE,
                backend=0,
                jobs=1,
            )

        with pytest.raises(TooManyJobs) as refused:
            enqueue_many([noop.prepare()] * 2)

        assert refused.value.retry_after > 30 * MINUTE

    def test_a_batch_leaves_nothing_when_its_callback_is_rejected(self, db):
        Quota.objects.create(max_enqueue_per_minute=2)

        with pytest.raises(TooManyJobs):
            enqueue_batch([noop.prepare()] * 2, always=noop.prepare())

        assert not ActiveJob.objects.exists()
        assert not is_refused()

    def test_rolled_back_jobs_do_not_count(self, db):
        Quota.objects.create(max_enqueue_per_minute=1)
        with transaction.atomic():
            noop.enqueue()
            transaction.set_rollback(True)

        assert not is_refused()

    def test_producers_do_not_wait_for_each_other(self, tables):
        """Each sees what the others have committed, and exceeds the quota by no more than that."""
        Quota.objects.create(max_enqueue_per_minute=6)
        barrier = Barrier(4)

        def produce():
            refused = 0
            try:
                for _ in range(3):
                    with transaction.atomic():
                        refused += is_refused()
                        barrier.wait(TIMEOUT)
                    barrier.wait(TIMEOUT)
            finally:
                connections.close_all()
            return refused

        with ThreadPoolExecutor(4) as pool:
            futures = [pool.submit(produce) for _ in range(4)]
            refused = sum(future.result(TIMEOUT) for future in futures)

        assert (ActiveJob.objects.count(), refused) == (8, 4)


class TestPending:
    def test_jobs_above_the_pending_limit_are_rejected(self, db):
        Quota.objects.create(queue_name="mail", max_pending_jobs=3)
        Quota.objects.create(tenant_id=7, max_pending_jobs=1)
        factories.pending_jobs(2, queue_name="mail")
        factories.scheduled_job(queue_name="mail")
        factories.pending_job(tenant_id=7)
        count_pending()

        assert not is_refused(noop.using(queue="mail"))
        assert is_refused(noop.using(tenant=7, queue="other"))
        count_pending()
        with pytest.raises(TooManyJobs, match=r"\b3\b.*'mail'.*pending"):
            noop.using(queue="mail").enqueue()
        assert sorted(Quota.objects.values_list("pending_jobs", flat=True)) == [1, 3]

    def test_a_queue_can_reject_low_priority_jobs(self, db):
        Quota.objects.create(queue_name="default", below_priority=5, max_pending_jobs=2)
        factories.pending_jobs(3)
        count_pending()

        assert is_refused(noop.using(priority=4))
        assert not is_refused(noop.using(priority=5))

    def test_a_new_quota_is_counted_first(self, db):
        Quota.objects.create(max_pending_jobs=1, counted_at=factories.server_now() - MINUTE)
        Quota.objects.create(tenant_id=7, max_pending_jobs=1)

        count_pending_jobs(connections["default"], limit=1)

        assert not Quota.objects.filter(counted_at=None).exists()

    def test_a_stale_count_rejects_nothing(self, db):
        Quota.objects.create(max_pending_jobs=0)
        count_pending()
        assert is_refused()

        Quota.objects.update(counted_at=factories.server_now() - MINUTE)

        assert not is_refused()


def test_with_quotas_disabled_an_enqueue_is_one_statement(db, settings, django_assert_num_queries):
    settings.PGJOBS = {**settings.PGJOBS, "QUOTAS": False}
    Quota.objects.create(max_enqueue_per_minute=0)

    with django_assert_num_queries(1):
        noop.enqueue()


@pytest.mark.parametrize("scope", [{}, {"tenant_id": 7}, {"queue_name": "mail"}])
def test_the_backlog_has_every_job_that_is_due_and_not_running(db, scope):
    Quota.objects.create(max_backlog=5, **scope)
    where = {"tenant_id": 7, "queue_name": "mail"}
    factories.pending_job(**where)
    factories.waiting_job("failed", due_in=MINUTE, **where)
    factories.scheduled_job(**where)
    factories.running_job(**where)
    for gate in ("limit smtp", "breaker smtp"):
        factories.pending_job(status="blocked", held_by=gate, **where)
    mail = noop.using(tenant=7, queue="mail")

    BacklogCounter().run_once(connections["default"].connection, batch_size=100)
    assert (Quota.objects.get().backlog, is_refused(mail)) == (4, False)
    BacklogCounter().run_once(connections["default"].connection, batch_size=100)

    assert is_refused(mail)
    assert is_refused(noop) is (not scope)


def test_a_stale_backlog_rejects_nothing(db):
    counted_at = factories.server_now() - MINUTE
    Quota.objects.create(max_backlog=1, backlog=1, backlog_counted_at=counted_at)

    assert not is_refused()


@pytest.mark.parametrize("limit", ["max_pending_jobs", "max_backlog"])
@pytest.mark.parametrize(("size", "fits_later"), [(2, True), (3, False)])
def test_a_bulk_insert_needs_room_for_all_its_jobs(db, limit, size, fits_later):
    now = factories.server_now()
    Quota.objects.create(
        pending_jobs=1, counted_at=now, backlog=1, backlog_counted_at=now, **{limit: 2}
    )

    with pytest.raises(TooManyJobs) as refused:
        enqueue_many(noop.using(priority=number).prepare() for number in range(size))

    assert (refused.value.retry_after is not None) is fits_later


def test_an_emptied_queue_accepts_jobs_again(db):
    Quota.objects.create(queue_name="default", max_backlog=1, backlog=1)

    BacklogCounter().run_once(connections["default"].connection, batch_size=100)

    assert not is_refused()
