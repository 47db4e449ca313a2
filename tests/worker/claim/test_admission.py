"""Claimed jobs that meet several gates, and claims that reach past blocked jobs."""

from __future__ import annotations

import pytest

from django_pgjobs import Breaker, Limit, signals
from django_pgjobs.models import ActiveJob
from tests import factories
from tests.factories import pending_job, pending_jobs
from tests.store import calls, rows
from tests.store.rows import ids, select
from tests.worker.turns import Turns, registry_of


def test_a_job_that_waits_for_its_group_uses_none_of_the_rate(connection):
    worker = Turns(connection, registry_of(limits=(Limit("bank", per_hour=5),)))
    for position, job in enumerate(pending_jobs(2, group_key="g"), 1):
        rows.add_position("group 0/g", job.id, position)

    assert len(worker.begin()) == 1
    assert select("cost", "limit_uses") == [1]


def test_only_the_next_job_of_a_group_waits_to_become_a_probe(connection):
    factories.BreakerFactory(state="open")
    for position, job in enumerate(pending_jobs(2, group_key="g"), 1):
        rows.add_position("group 0/g", job.id, position)

    Turns(connection, registry_of()).begin()

    assert select("held_by", "jobs_active") == ["breaker bank", "group 0/g"]


def test_a_limit_whose_row_was_deleted_is_stored_again(connection):
    worker = Turns(connection, registry_of(limits=(Limit("bank", concurrency=1),)))
    worker.begin()
    connection.execute("DELETE FROM limits")
    pending_job()

    assert worker.begin() == []
    worker.begin()

    assert select("name", "limits") == ["bank"]


def test_a_superseded_retry_is_cancelled_instead_of_started(connection):
    pending_job(claims=1, meta={"former_key": "k"})

    assert Turns(connection, registry_of()).begin() == []
    assert select("status", "jobs_completed") == ["cancelled"]


def test_a_retry_that_is_claimed_too_late_is_announced_as_expired(connection, on_signal):
    job = factories.failed_job(due_in=-rows.HOUR, started_at=rows.PAST, expires_at=rows.PAST)
    ActiveJob.objects.update(status="pending")
    announced = []

    def note(job_ids, reason, **kwargs):
        announced.append((job_ids, reason))

    on_signal(signals.jobs_cancelled, note)
    assert Turns(connection, registry_of()).begin() == []

    assert announced == [([job.id], "expired")]


class TestBreakerPerTenant:
    BREAKER = Breaker("bank", per_tenant=True)

    @pytest.fixture
    def worker(self, connection):
        """Return a worker for which the breaker of tenant 7 is open."""
        name = self.BREAKER.name_for(7, {})
        factories.BreakerFactory(name=name, keyed_by="bank", job_names=[], state="open")
        return Turns(connection, registry_of(breaker=self.BREAKER))

    def test_other_tenants_keep_running(self, worker):
        pending_job(tenant_id=7)
        other = pending_job(tenant_id=8)

        assert ids(worker.begin()) == [other.id]

    def test_the_whole_breaker_comes_before_its_keys(self, worker):
        factories.BreakerFactory(state="half_open")
        pending_job(tenant_id=7)
        pending_job(tenant_id=8, is_probe=True)

        (probe,) = worker.begin()

        assert probe.is_probing_all
        assert ActiveJob.objects.get(tenant_id=7).held_by == "breaker bank"


class TestEnlargedClaims:
    @pytest.fixture
    def worker(self, connection):
        """Return a worker whose last claim found only jobs that it had to block."""
        worker = Turns(connection, registry_of(limits=(Limit("shop", concurrency=9),)))
        factories.BreakerFactory(state="open", job_names=["pay"])
        pending_jobs(2, job_name="pay")
        assert worker.begin(2) == []
        return worker

    def test_a_full_worker_still_has_no_room(self, worker):
        worker.places = 0

        assert worker.admission.room("default") == 0

    def test_surplus_jobs_are_requeued_unless_they_hold_a_permit(self, worker):
        first, surplus = pending_jobs(2, job_name="mail")
        limited = pending_job()

        assert ids(worker.begin(1)) == [first.id, limited.id]
        assert rows.pending_ids() == [surplus.id]
        assert worker.admission.room("default") == 1

    def test_a_job_that_bypasses_a_full_pool_is_no_surplus(self, worker, connection):
        worker.places = 0
        pending_job(job_name="mail")
        jobs = calls.claim_jobs(connection).jobs

        assert worker.admission.admit(connection, jobs, is_by_name=True) == jobs
