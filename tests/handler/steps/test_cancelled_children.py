"""``cancel(children=True)`` reaches later children, and spares those that others rely on."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connections, transaction

from django_pgjobs import JobContext, enqueue_batch, get_job, operations
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.usefixtures("tables")


def cancel_elsewhere(job_id, user=None):
    """Cancel from a connection that can't see the caller's transaction."""

    def cancel():
        try:
            return operations.cancel(job_id, children=True, user=user)
        finally:
            connections.close_all()

    with ThreadPoolExecutor() as pool:
        return pool.submit(cancel).result()


def statuses():
    jobs = [*ActiveJob.objects.all(), *CompletedJob.objects.all()]
    return [job.status for job in sorted(jobs, key=lambda j: j.pk) if job.job_name == noop.name]


@pytest.fixture
def start(declare):
    """Return a function that enqueues a workflow with one atomic step for each function."""
    plans = []

    @declare
    def workflow(context: JobContext, plan: int) -> None:
        for number, step in enumerate(plans[plan]):
            context.step(f"step {number}", lambda step=step: bool(step()), atomic=True)

    def start(*steps):
        plans.append(steps)
        return workflow.enqueue(len(plans) - 1)

    return start


def test_a_child_that_commits_later_never_starts(start):
    job = start(lambda: (noop.enqueue(), cancel_elsewhere(job.id)))

    assert [run.id for run in run_jobs()] == [job.id]
    child = CompletedJob.objects.get(job_name=noop.name)
    assert (child.status, child.started_at) == ("cancelled", None)
    assert str(job.id) in child.error_message


def test_a_grandchild_that_commits_later_never_starts(start):
    job = start(lambda: start(lambda: (cancel_elsewhere(job.id), noop.enqueue())))
    run_jobs()

    assert statuses() == ["cancelled"]


def test_a_late_child_is_cancelled_before_it_is_due_even_after_a_crash(start):
    job = start(lambda: (noop.using(delay="90d").enqueue(), cancel_elsewhere(job.id)))
    run_jobs(crash_after="handler")
    run_jobs()

    assert statuses() == ["cancelled"]


def test_a_redrive_overrules_only_earlier_requests(start):
    job = start(lambda: (noop.enqueue(), cancel_elsewhere(job.id)), noop.enqueue)
    run_jobs(max_jobs=1)
    job.redrive()
    run_jobs()
    assert statuses() == ["cancelled", "completed"]

    child = get_job(CompletedJob.objects.get(status="cancelled").pk)
    assert child.redrive()
    assert job.cancel(children=True)
    assert child.redrive()
    run_jobs()
    assert statuses() == ["completed", "completed"]


def test_the_request_stays_within_the_operators_tenants(start):
    actor = SystemActor(name="operator", tenants=frozenset({0}))
    job = start(
        lambda: (noop.enqueue(), noop.using(tenant=7).enqueue(), cancel_elsewhere(job.id, actor))
    )
    run_jobs()

    assert statuses() == ["cancelled", "completed"]


def test_an_unknown_id_leaves_no_request(start):
    next_id = noop.enqueue().id + 1
    operations.cancel(next_id, children=True)
    assert start(noop.enqueue).id == next_id
    run_jobs()

    assert statuses() == ["completed", "completed"]


@pytest.mark.parametrize(
    ("options", "rely"),
    [
        ({"debounce": 60}, lambda job: job.enqueue()),
        ({"unique_for": 60}, lambda job: job.enqueue()),
        ({}, lambda job: job.enqueue()),
        ({}, lambda job: job.using(replace=True).enqueue()),
        ({}, lambda job: enqueue_batch([job.prepare()])),
    ],
    ids=["debounce", "unique_for", "duplicate", "replace", "batch"],
)
def test_a_child_that_another_request_relies_on_is_spared_with_its_own_children(
    start, declare, options, rely
):
    @declare(unique_by=[], **options)
    def index() -> None:
        noop.enqueue()

    job = start(index.using(delay=60).enqueue)
    run_jobs()
    rely(index)

    assert not job.cancel(children=True)
    advance(60)
    run_jobs()
    assert statuses() == ["completed"]


def test_a_shared_child_is_cancelled_with_the_last_of_its_workflows(start):
    shared = noop.using(unique_key="k", delay=60).enqueue
    first, second = start(shared, shared), start(shared)
    run_jobs()

    first.cancel(children=True)
    run_jobs()
    assert statuses() == ["scheduled"]
    second.cancel(children=True)
    run_jobs()
    assert statuses() == ["cancelled"]


@pytest.mark.parametrize(("commits", "status"), [(False, "cancelled"), (True, "scheduled")])
def test_an_open_replace_spares_a_child_only_if_it_commits(start, commits, status):
    keyed = noop.using(unique_key="k", delay=60)
    job = start(keyed.enqueue)
    run_jobs()

    with transaction.atomic():
        keyed.using(replace=True).enqueue()
        cancel_elsewhere(job.id)
        transaction.set_rollback(not commits)
    run_jobs()

    assert statuses() == [status]
