"""A cancellation can skip failure hooks, also those of the jobs that it cancels in turn."""

from __future__ import annotations

from io import StringIO

import pytest
from django.core.management import call_command
from django.db import connection

from django_pgjobs import JobContext, enqueue_batch, get_job, operations
from django_pgjobs.models import ActiveJob, AuditEntry, BulkAct, CompletedJob
from django_pgjobs.models.internal import JobHook
from django_pgjobs.operations import bulk
from django_pgjobs.producer.gates.dependents import unblock_dependents
from django_pgjobs.producer.gates.unblocking import cancel_late_children
from django_pgjobs.states import SETTLE
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db

with_and_without = pytest.mark.parametrize("skips", [True, False])


@pytest.fixture
def unpaid():
    """The orders for which the hook has run."""
    return []


@pytest.fixture
def bill(declare, unpaid):
    @declare(name="tests.mark_unpaid")
    def mark_unpaid(order: int) -> None:
        unpaid.append(order)

    @declare(name="tests.bill", on_failure=mark_unpaid, max_attempts=1)
    def bill(context: JobContext, order: int, then: str = "") -> None:
        if then == "fail":
            raise RuntimeError
        if then == "wait":
            context.step("child", lambda: bill.using(delay=600).enqueue(order=order + 1).id)
            context.receive("paid", timeout="3 days")
        if then in {"skip", "cancel"}:
            operations.cancel(context.id, skip_hooks=then == "skip")
            raise RuntimeError

    # This stores the hook, as the start of a worker does.
    bill.enqueue(order=0)
    run_jobs()
    return bill


def settle(*gates):
    """Cancel the dependents of the finished jobs, and run the hooks."""
    finished = CompletedJob.objects.values_list("pk", flat=True)
    unblock_dependents(connection, [*gates, *(f"job {pk}" for pk in finished)])
    run_jobs()


def command(*args):
    output = StringIO()
    call_command("pgjobs_cancel", *map(str, args), stdout=output, stderr=output)
    return output.getvalue()


@pytest.mark.quick
@with_and_without
def test_the_hooks_of_a_chain_run_unless_they_are_skipped(bill, unpaid, skips):
    first = last = bill.enqueue(order=1)
    for order in range(2, 6):
        last = bill.using(after=last).enqueue(order=order)

    operations.cancel(first, skip_hooks=skips)
    settle()

    assert get_job(last.id).status == "cancelled"
    assert sorted(unpaid) == ([] if skips else [1, 2, 3, 4, 5])
    assert AuditEntry.objects.get().details.get("skip_hooks", False) is skips


@with_and_without
def test_a_batch_callback_follows_the_cancellation_of_a_member(bill, unpaid, skips):
    batch = enqueue_batch([bill.prepare(order=1)], on_success=bill.prepare(order=2))

    operations.cancel(batch, skip_hooks=skips)
    settle(f"batch {batch.id}")

    assert not ActiveJob.objects.exists()
    assert sorted(unpaid) == ([] if skips else [1, 2])


@with_and_without
def test_children_and_their_dependents_follow_the_cancellation(bill, unpaid, skips):
    workflow = bill.enqueue(order=1, then="wait")
    run_jobs()
    child = ActiveJob.objects.get(payload__order=2)
    bill.using(after=child.pk).enqueue(order=3)

    operations.cancel(workflow, children=True, skip_hooks=skips)
    late = factories.pending_job(job_name=bill.name, payload={"order": 4}, meta=child.meta)
    cancel_late_children(connection, [late.pk])
    settle()

    assert not ActiveJob.objects.exists()
    assert sorted(unpaid) == ([] if skips else [1, 2, 3, 4])


def test_a_later_plain_cancellation_of_the_children_runs_their_hooks(bill, unpaid):
    workflow = bill.enqueue(order=1, then="wait")
    run_jobs()

    operations.cancel(workflow, skip_hooks=True)
    operations.cancel(workflow, children=True)
    settle()

    assert unpaid == [2]


@with_and_without
def test_a_running_job_follows_the_cancellation_when_it_ends(bill, unpaid, skips):
    job = bill.enqueue(order=1, then="skip" if skips else "cancel")
    bill.using(after=job).enqueue(order=2)

    run_jobs(raise_errors=False)
    settle()

    assert get_job(job.id).status == "cancelled"
    assert sorted(unpaid) == ([] if skips else [1, 2])


@pytest.mark.parametrize("ending", ["cancelled", "dead"])
def test_the_hooks_run_again_after_a_redrive(bill, unpaid, ending):
    job = bill.enqueue(order=1, then="fail")
    bill.using(after=job).enqueue(order=2)
    operations.cancel(job, skip_hooks=True)
    settle()

    operations.redrive(job)
    if ending == "cancelled":
        operations.cancel(job)
    run_jobs(raise_errors=False)
    settle()

    assert (get_job(job.id).status, sorted(unpaid)) == (ending, [1, 2])


def test_a_fallback_still_runs(bill):
    job = bill.enqueue(order=1)
    fallback = bill.using(after_failed=job).enqueue(order=2)

    operations.cancel(job, skip_hooks=True)
    settle()

    assert get_job(fallback.id).status == "completed"


def test_celery_still_hears_of_a_cancelled_task(bill):
    JobHook.objects.filter(pk=bill.name).update(hook_name=SETTLE)
    task = factories.pending_job(job_name=bill.name, meta={"celery": "id"})

    operations.cancel(task.pk, skip_hooks=True)

    assert ActiveJob.objects.get().job_name == SETTLE


@with_and_without
@pytest.mark.parametrize("way", ["filter", "background", "force", "api", "page", "bulk page"])
def test_every_way_to_cancel_can_skip_hooks(admin_client, bill, unpaid, way, skips):
    make = factories.running_job if way == "force" else factories.pending_job
    job = make(job_name=bill.name, payload={"order": 1})
    flags = ["--skip-hooks"] * skips
    data = {"reason": "Bad deploy."} | ({"skip_hooks": "on"} if skips else {})

    if way == "filter":
        assert ("on_failure" in command("--job", bill.name, "--dry-run", *flags)) is not skips
        command("--job", bill.name, *flags)
    elif way == "background":
        command("--job", bill.name, "--background", *flags)
        action = BulkAct.objects.get()
        # Release 0.15 can't read this filter, so it can't run the action with hooks.
        assert ("skip_hooks" in action.wanted) is skips
        bulk.work_on(action.pk)
    elif way == "force":
        command(job.pk, "--force", *flags)
    elif way == "api":
        operations.cancel_matching(operations.UnfinishedFilter(job=bill), skip_hooks=skips)
    else:
        page = url("activejob", "act-cancel", job.pk)
        if way == "bulk page":
            page = url("activejob", "cancel") + f"?job={bill.name}"
        assert 'name="skip_hooks"' in admin_client.get(page).text
        admin_client.post(page, data)
    run_jobs()

    assert (get_job(job.pk).status, unpaid) == ("cancelled", [] if skips else [1])
