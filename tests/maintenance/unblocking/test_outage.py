"""A simulated one-hour outage of an external service, with its breaker, jobs and a worker."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.gates.breakers import RetryBudget
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.maintenance.unblocking.breakers import BreakerKeeper
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.states import Outcome
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.finish.finishing import (
    Success,
    UnsuccessfulEnding,
    complete_jobs,
    end_attempts,
)
from django_pgjobs.worker.finish import outcome_counter as outcome_counter_module
from django_pgjobs.worker.finish.outcome_counter import OutcomeCounter
from tests import factories
from tests.invariants import check_invariants
from tests.store.calls import BACKOFF
from tests.worker.claims import claimer

HOUR = timedelta(hours=1)
STEP = timedelta(seconds=30)


def pay():
    pass


class Site:
    """A worker and maintenance around jobs that need a bank."""

    def __init__(self, connection):
        registry = Registry()
        guards = {"breaker": "bank", "retry_budget": RetryBudget(ratio=0.2)}
        registry.add(JobDefinition(name="tests.noop", function=pay, **guards))
        self.connection = connection
        self.outcome_counter = OutcomeCounter(registry, factories.WORKER)
        self.claimer = claimer(factories.WORKER)
        self.keeper = BreakerKeeper(listen=False)
        self.outcome_counter.exchange_if_due(connection)

    def work(self, *, is_down):
        """Run what can be claimed once; return how many jobs ran."""
        self.keeper.run_once(self.connection, batch_size=100)
        stage_jobs(self.connection, limit=100)
        jobs = self.claimer.claim(self.connection, 10)
        for job in jobs:
            outcome = self.fail(job) if is_down else self.complete(job)
            self.outcome_counter.note([(job, outcome)])
        self.outcome_counter.exchange_if_due(self.connection)
        return len(jobs)

    def fail(self, job):
        ending = UnsuccessfulEnding(id=job.id, fence_token=job.fence_token, outcome=Outcome.FAILED)
        ending = self.outcome_counter.add_breaker_and_budget(job, ending)
        assert end_attempts(self.connection, [ending], worker_id=factories.WORKER, **BACKOFF)
        return ending

    def complete(self, job):
        success = Success(job.id, job.fence_token, None)
        assert complete_jobs(self.connection, [success], worker_id=factories.WORKER)
        return success

    def pass_time(self, step=STEP):
        """Let ``step`` pass by moving all timestamps back."""
        self.connection.execute(
            "UPDATE jobs_active SET created_at = created_at - %(step)s, "
            "scheduled_at = scheduled_at - %(step)s, started_at = started_at - %(step)s",
            {"step": step},
        )
        self.connection.execute(
            "UPDATE breakers SET changed_at = changed_at - %(step)s, "
            "retry_at = retry_at - %(step)s",
            {"step": step},
        )
        self.connection.execute(
            "UPDATE outcome_counts SET counted_at = counted_at - %(step)s", {"step": step}
        )


@pytest.fixture(autouse=True)
def _exchange_at_once(monkeypatch):
    monkeypatch.setattr(outcome_counter_module, "_EVERY", 0.0)


@pytest.mark.exhaustive
def test_no_job_dies_of_an_hour_of_outage_and_all_run_after_it(connection):
    site = Site(connection)
    factories.pending_jobs(20)

    runs = 0
    for _ in range(HOUR // STEP):
        runs += site.work(is_down=True)
        site.pass_time()

    assert not CompletedJob.objects.exists()
    # Each failure is recorded, and they are spread over the jobs.
    assert JobAttempt.objects.filter(outcome="failed").count() == runs
    claims = list(ActiveJob.objects.values_list("claims", flat=True))
    assert (len(claims), sum(claims)) == (20, runs)
    assert max(claims) - min(claims) <= 1
    for _ in range(10):
        site.work(is_down=False)
        site.pass_time()
    assert CompletedJob.objects.filter(status="completed").count() == 20
    assert check_invariants(connection, clock=False) == []
