"""A worker's claimer, finisher and heartbeat work together, and follow its settings."""

from __future__ import annotations

from datetime import timedelta
from math import inf

import pytest

from django_pgjobs import ChunkedJob, Limit
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.models import ActiveJob, JobAttempt, JobWorker
from django_pgjobs.schema.gate_names import EXHAUSTED
from django_pgjobs.states import SUSPECT_AFTER, Outcome
from tests import factories
from tests.factories import pending_job, pending_jobs
from tests.producer.notifications import listen
from tests.store import calls, rows
from tests.store.rows import HOUR, select
from tests.worker.counts import totals
from tests.worker.finishing import ending_of
from tests.worker.stepped import options_of, stepped_worker
from tests.worker.turns import registry_of

__all__ = ["listen", "stepped_worker"]


ONE = (Limit("bank", concurrency=1),)


@pytest.fixture
def new_worker(stepped_worker):
    """Return a function that makes a worker with four slots."""

    def new_worker(registry=None, **options):
        return stepped_worker(options_of(**options), registry or registry_of())

    return new_worker


def chunked_registry():
    def noop(jobs: list[ChunkedJob]) -> None: ...

    registry = Registry()
    registry.add(JobDefinition(name="tests.noop", function=noop, chunk=6))
    return registry


class TestClaims:
    def test_the_default_queue_is_served_although_no_job_declares_it(self, new_worker):
        assert new_worker(registry_of(queue="mail")).database_worker.order.names == [
            "default",
            "mail",
        ]

    def test_a_chunk_is_one_call_and_all_its_jobs_count_toward_the_cap(self, new_worker):
        factories.TenantConfigFactory(tenant_id=7, max_concurrent_jobs=5)
        pending_jobs(6, tenant_id=7)

        (call,) = new_worker(chunked_registry()).claim()

        assert [attempt.job.is_capped for attempt in call.chunk_members] == [True] * 5

    def test_a_suspected_poison_pill_goes_to_a_child_process(self, new_worker):
        pending_job()
        pending_job(losses=SUSPECT_AFTER)

        assert {one.job.losses: one.pool for one in new_worker().claim()} == {
            0: "threads",
            SUSPECT_AFTER: "processes",
        }

    def test_without_prefetching_blocked_jobs_do_not_enlarge_a_claim(self, new_worker):
        factories.BreakerFactory(state="open")
        pending_job()
        worker = new_worker(registry_of(breaker="bank"), concurrency=1)

        assert worker.claim() == []
        assert worker.database_worker.admission.room("default") == 1

    def test_other_workers_are_woken_for_surplus_slow_jobs(self, new_worker, connection, listen):
        notified, admission = listen("a"), new_worker(concurrency=1).database_worker.admission
        pending_jobs(2)
        jobs = calls.claim_jobs(connection, worker_id=admission.worker_id).jobs

        assert admission.admit(connection, jobs) == jobs[:1]
        assert notified() == ["channel_a"]

    def test_a_full_worker_makes_due_jobs_pending(self, new_worker):
        worker = new_worker(concurrency=1)
        pending_job()
        worker.claim()
        due = factories.scheduled_job(due_in=-HOUR)
        worker.clock.now += HOUR.total_seconds()

        assert worker.claim() == []
        assert rows.pending_ids() == [due.id]

    def test_a_busy_worker_discovers_a_queue_that_it_is_notified_of(self, new_worker):
        worker = new_worker()
        worker.database_worker.claimer.poller.discover_at = inf
        pending_job()
        pending_job(queue_name="new")

        worker.database_worker.claimer.note_notified("new")
        worker.claim()

        assert "new" in worker.database_worker.order.served

    def test_a_search_for_lost_claims_leaves_running_jobs_alone(self, new_worker):
        worker = new_worker()
        pending_job()
        worker.claim()

        worker.database_worker.claimer._after_error()

        assert worker.claim() == []
        assert select("status, claims", "jobs_active") == [("running", 1)]

    def test_a_job_that_waits_for_a_process_is_withdrawn_if_its_limit_is_exhausted(
        self, new_worker
    ):
        worker = new_worker(registry_of(limits=ONE, pool="processes"))
        pending_job()
        (attempt,) = worker.claim()
        worker.clock.now += 1
        worker.claim()
        assert attempt.may_start

        rows.add_use(f"{EXHAUSTED}bank", used_at=rows.FUTURE)
        worker.clock.now += 1
        worker.claim()

        assert not attempt.may_start


class TestCaps:
    @pytest.fixture(autouse=True)
    def _capped_tenant(self, tables):
        factories.TenantConfigFactory(tenant_id=0, max_concurrent_jobs=1)
        pending_job()

    @pytest.mark.parametrize(
        ("seconds", "backlog", "is_offered"), [(0, 0, True), (0, 1, False), (1, 1, True)]
    )
    def test_a_freed_slot_is_offered_to_other_workers_if_unused_or_held_for_long(
        self, *, new_worker, listen, seconds, backlog, is_offered
    ):
        worker = new_worker(queues={"default": 1})
        pending_jobs(backlog)
        worker.finish(*worker.claim())
        notified = listen("a", queue="mail")
        pending_job(queue_name="mail")
        worker.clock.now += seconds

        assert len(worker.claim()) == backlog
        assert bool(notified()) is is_offered

    def test_a_job_that_is_blocked_frees_its_slot(self, new_worker):
        factories.BreakerFactory(state="open")
        worker = new_worker(registry_of(breaker="bank"))

        assert worker.claim() == []
        assert worker.database_worker.in_flight.tenants_below_caps == {0}


class TestOutcomes:
    def test_retries_follow_the_backoff_settings(self, new_worker, settings):
        settings.PGJOBS = {"BACKOFF_BASE": timedelta(0), "BACKOFF_CAP": HOUR}
        pending_jobs(2)
        worker = new_worker()

        for attempt, base in zip(worker.claim(), (None, 1000 * HOUR), strict=True):
            worker.finish(attempt, ending_of(attempt, backoff_base=base))

        usual, capped = (
            job.scheduled_at - JobAttempt.objects.get(job_id=job.id).finished_at
            for job in ActiveJob.objects.order_by("id")
        )
        assert timedelta(0) == usual < capped <= HOUR

    def test_a_failure_is_counted_for_its_breaker(self, new_worker, monkeypatch):
        monkeypatch.setattr("django_pgjobs.worker.finish.outcome_counter._EVERY", 0)
        worker = new_worker(registry_of(breaker="bank"))
        pending_job()
        (attempt,) = worker.claim()

        worker.finish(attempt, ending_of(attempt))
        worker.claim()

        assert select("subject, failures", "outcome_counts") == [("breaker bank", 1)]

    def test_the_worker_of_another_queue_is_woken_for_a_freed_permit(self, new_worker, listen):
        worker = new_worker(registry_of(limits=ONE), queues={"default": 1})
        pending_job()
        (attempt,) = worker.claim()
        notified = listen("a", queue="mail")
        rows.blocked_job("limit bank", queue_name="mail")

        worker.finish(attempt)

        assert notified() == ["channel_a"]

    def test_an_outcome_that_stays_unwritten_frees_its_slot(self, new_worker):
        worker = new_worker(concurrency=2)
        pending_jobs(2)
        worker.claim()[0].submit()

        for room in (0, 1):
            worker.database_worker.free_slots_of_unwritten()
            assert worker.database_worker.admission.room("default") == room

    def test_a_stopping_worker_stores_what_it_has_measured(self, new_worker, connection):
        worker = new_worker()
        pending_jobs(3)
        retried, suspended, snoozed = worker.claim()
        worker.finish(retried, ending_of(retried, Outcome.SNOOZED, retries_without_counting=True))
        worker.finish(suspended, ending_of(suspended, Outcome.SNOOZED, is_suspension=True))
        worker.finish(snoozed, ending_of(snoozed, Outcome.SNOOZED))

        worker.database_worker.heartbeat._before_end()

        assert set(select("kind", "job_statistics")) >= {"failed", "suspended", "snoozed"}


def test_a_heartbeat_stores_the_state_of_its_worker(new_worker, connection, settings):
    settings.PGJOBS = {"RELEASE": "b41f9c2", "LEASE_DURATION": HOUR}
    worker = new_worker(registry_of(limits=ONE))
    worker.database_worker.heartbeat.beat()
    pending_jobs(2)
    worker.claim()
    before = factories.server_now()

    worker.database_worker.heartbeat.beat()

    row = JobWorker.objects.get()
    assert (row.release, row.running) == ("b41f9c2", 1)
    assert row.slots == {"default": {"all": 4, "free": 3}}
    assert ActiveJob.objects.get(status="running").lease_expires >= before + HOUR
    assert totals(connection) == (1, 0, 0, 0)


def test_a_worker_that_fills_up_passes_its_wake_up_on(new_worker, listen):
    worker = new_worker(concurrency=1)
    pending_jobs(2)
    worker.claim()
    worker.database_worker.claimer._sleeper.note_marked(frozenset({"default"}))
    notified = listen("a")

    worker.claim()

    assert notified() == ["channel_a"]


def test_a_claim_follows_the_settings(new_worker, settings):
    settings.PGJOBS = {
        "CLAIM_BATCH_SIZE": 3,
        "DEFAULT_QUOTA_WEIGHT": 1000,
        "DEFAULT_QUEUE": "main",
        "LEASE_DURATION": HOUR,
    }
    factories.TenantConfigFactory(tenant_id=1, quota_weight=500)
    for tenant in (1, 2):
        pending_jobs(3, tenant_id=tenant, queue_name="main")

    assert [attempt.job.tenant_id for attempt in new_worker().claim()] == [1, 2, 2]
    assert select("lease_expires - locked_at", "jobs_active", "status = 'running'") == [HOUR] * 3
