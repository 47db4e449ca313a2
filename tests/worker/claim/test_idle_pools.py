"""An idle pool doesn't size the other pools' claims, and takes no more jobs than it can run."""

from __future__ import annotations

from collections import Counter
from datetime import timedelta
from functools import partial

import pytest

from django_pgjobs import Limit
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.models import ActiveJob
from tests.factories import pending_job, pending_jobs, scheduled_job
from tests.worker.job_mix import WorkerByName, mixed_registry, noop
from tests.worker.stepped import options_of, stepped_worker

__all__ = ["stepped_worker"]


@pytest.fixture
def mailing(stepped_worker):
    """Return a function that makes a worker with fast jobs in threads, and two idle processes."""

    def mailing(*, limits=(), **options):
        registry = mixed_registry()
        registry.add(JobDefinition(name="resize", function=noop, pool="processes", limits=limits))
        usual = {"prefetch": True, "process_concurrency": 2}
        worker = stepped_worker(options_of(**usual | options), registry, WorkerByName)
        worker.learn(mail=0.001)
        pending_jobs(1, job_name="mail")
        assert worker.claim(1) == ["mail"]
        return worker

    return mailing


def test_an_idle_pool_does_not_limit_a_claim(mailing):
    worker = mailing()
    pending_jobs(20, job_name="mail")

    assert len(worker.claim(1)) == 20


def test_a_pool_limits_claims_only_just_after_its_long_job_has_started(mailing):
    worker = mailing()
    pending_jobs(1, job_name="resize")
    worker.claim(1)
    pending_jobs(20, job_name="mail")

    assert len(worker.claim(1)) == 1
    assert len(worker.finish("mail")) == 19


@pytest.mark.parametrize("options", [{"concurrency": 1}, {"prefetch": False}])
def test_every_pool_limits_a_claim_with_one_thread_or_without_prefetch(mailing, options):
    worker = mailing(**options)
    pending_jobs(5, job_name="mail")

    assert len(worker.claim(1)) == 2


@pytest.mark.parametrize("max_attempts", [1, 3])
@pytest.mark.parametrize("limits", [(), (Limit("api", per_hour=4),)])
def test_a_burst_spreads_over_the_workers_and_loses_no_attempt_or_permit(
    mailing, limits, max_attempts
):
    workers = [mailing(limits=limits), mailing(limits=limits)]
    ids = [job.id for job in pending_jobs(10, job_name="resize", max_attempts=max_attempts)]
    for worker in workers:
        worker.claim()

    assert [[job.id for job in worker.started[1:]] for worker in workers] == [ids[:2], ids[2:4]]
    left = ActiveJob.objects.filter(id__in=ids[4:])
    assert Counter(left.values_list("status", "attempt", "claims")) == {("pending", 0, 0): 6}


def test_the_jobs_behind_a_burst_start_and_other_workers_are_woken(mailing):
    worker = mailing()
    pending_jobs(6, job_name="resize")
    pending_jobs(5, job_name="mail")

    statements = worker.run(0)

    assert worker.count() == {"resize": 2, "mail": 6}
    assert statements.count("block_jobs") == statements.count("wake_workers") == 1


def test_a_burst_does_not_go_to_the_oldest_tenant_alone(mailing):
    worker = mailing()
    for tenant in (1, 2):
        pending_jobs(5, job_name="resize", tenant_id=tenant)
    worker.claim(1)

    assert worker.count("tenant_id") == {0: 1, 1: 1, 2: 1}


def test_a_burst_that_cannot_start_is_requeued_only_once(mailing):
    limits = (Limit("api", concurrency=1),)
    holder = mailing(limits=limits)
    worker = mailing(limits=limits)
    pending_jobs(1, job_name="resize")
    holder.claim(1)
    pending_jobs(14, job_name="resize")

    worker.claim(3)

    assert ActiveJob.objects.filter(status="blocked").count() == 2 + 4 + 8


@pytest.fixture
def beside_backlog(stepped_worker):
    """Return a worker whose threads have a backlog, while its processes' queue is empty."""
    registry = mixed_registry()
    registry.add(JobDefinition(name="resize", function=noop, pool="processes", queue="images"))
    options = options_of(queues={"default": 1, "images": 1}, process_concurrency=2)
    worker = stepped_worker(options, registry, WorkerByName)
    pending_jobs(20, job_name="mail")
    assert set(worker.claim()) == {"mail"}
    return worker


def test_a_backlog_without_room_causes_no_claims_from_an_empty_queue(beside_backlog):
    statements = beside_backlog.run(0.2)

    assert "poll_queues" in statements
    assert not {"claim_jobs", "claim_jobs_of_tenant", "stage_jobs"} & set(statements)


@pytest.mark.parametrize("is_delayed", [False, True])
def test_the_next_poll_beside_a_backlog_starts_a_job_that_has_room(beside_backlog, is_delayed):
    create = partial(scheduled_job, due_in=timedelta(0)) if is_delayed else pending_job
    job = create(job_name="resize", queue_name="images")

    beside_backlog.run(0.015)

    assert beside_backlog.has(job)


def test_the_backlog_goes_on_when_a_slot_is_free(beside_backlog):
    beside_backlog.run(0.2)

    assert beside_backlog.finish("mail", pause=0) == ["mail"]
