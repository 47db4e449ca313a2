"""One child that is dead, cancelled or erased neither misleads nor kills its workflow."""

from __future__ import annotations

import json
import pickle
from io import StringIO

import pytest
from django.core.management import call_command

from django_pgjobs import JobContext, enqueue_batch, enqueue_many, operations
from django_pgjobs.exceptions import ResultNotStored
from django_pgjobs.models import ActiveJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.operations import Person
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


@pytest.fixture
def declined():
    return {"jane"}


@pytest.fixture
def bill(declare, declined):
    @declare(name="tests.bill", max_attempts=1)
    def bill(customer: str) -> int:
        if customer in declined:
            raise ValueError("declined")
        return 5

    return bill


@pytest.fixture
def month(declare, bill):
    """Bill two customers, sleep, and return the list of what each replay sees of them."""

    def start(**jane_options):
        seen = []
        members = [bill.prepare("ann"), bill.using(tags=["jane"], **jane_options).prepare("jane")]
        batch = enqueue_batch(members)

        @declare
        def month(context: JobContext) -> None:
            seen[:] = context.wait_for_batch("billed", batch.id)
            context.sleep("until report", 60)

        return month.enqueue(), seen

    return start


def run(seconds=0):
    if seconds:
        advance(seconds)
    run_jobs(raise_errors=False)


@pytest.mark.parametrize("status", ["dead", "cancelled"])
def test_the_result_of_an_unsuccessful_child_raises(month, status):
    job, seen = month(delay=10)
    run()
    if status == "cancelled":
        operations.cancel(ActiveJob.objects.get(job_name="tests.bill").pk)
    run(10)
    run(60)
    ann, jane = seen

    assert (job.status, ann.has_result, ann.result) == ("completed", True, 5)
    assert (jane.status, jane.has_result) == (status, False)
    assert status == "cancelled" or "declined" in jane.error
    with pytest.raises(ResultNotStored, match=f"is {status}.*has_result"):
        _ = jane.result
    assert pickle.loads(pickle.dumps(jane)) == jane  # noqa: S301


def test_a_child_that_returns_none_has_a_result(declare):
    child = noop.enqueue()

    @declare
    def parent(context: JobContext) -> list:
        ended = context.wait_for_job("child", child.id)
        return [ended.has_result, ended.result]

    job = parent.enqueue()
    run()

    assert job.result == [True, None]


def test_a_callback_and_a_handle_read_none_for_a_dead_job(declare, bill):
    @declare
    def callback(context: JobContext) -> list:
        return [[one.status, one.has_result, one.result] for one in context.parents]

    child = bill.enqueue("jane")
    job = callback.using(after_ended=child).enqueue()
    run()

    assert (job.result, child.result) == ([["dead", False, None]], None)


def test_a_wait_that_was_stored_without_statuses_keeps_returning_none(month):
    job, seen = month()
    run()
    JobStep.objects.update(unsuccessful=None)
    run(60)

    assert (job.status, [one.result for one in seen]) == ("completed", [5, None])


@pytest.mark.parametrize("status", ["completed", "dead"])
@pytest.mark.parametrize("wait_has_ended", [False, True])
def test_erasing_one_child_leaves_the_workflow_running(
    month, bill, declined, status, wait_has_ended
):
    if status == "completed":
        declined.clear()
    job, seen = month()
    run_jobs(None if wait_has_ended else bill, raise_errors=False)

    operations.erase(Person(tag="jane"))
    run(60)
    run(60)
    ann, jane = seen

    assert (job.status, ann.result) == ("completed", 5)
    assert (jane.status, jane.has_result) == (status, False)
    with pytest.raises(ResultNotStored):
        _ = jane.result


def test_an_erasure_does_not_change_the_status_that_a_wait_has_returned(month, declined):
    job, seen = month()
    run()
    declined.clear()
    operations.redrive(seen[1].id)
    run()

    operations.erase(Person(tag="jane"))
    run(60)

    assert (job.status, [one.status for one in seen]) == ("completed", ["completed", "dead"])


@pytest.mark.parametrize(("count", "is_cut"), [(999, False), (1_001, True)])
def test_the_dry_run_says_when_its_list_is_full(count, is_cut):
    enqueue_many(noop.using(tags=["jane"]).prepare() for _ in range(count))

    call_command("pgjobs_erase", "--tag", "jane", "--dry-run", stdout=(out := StringIO()))

    assert out.getvalue().endswith("would cancel: possibly more\n") == is_cut


def test_the_dry_run_of_an_erasure_lists_the_jobs_that_it_would_cancel(bill):
    bill.using(tags=["jane"]).enqueue("paid")
    run()
    waiting = bill.using(tags=["jane"]).enqueue("jane")
    report = noop.using(after=waiting).enqueue()
    noop.using(after_ended=waiting).enqueue()
    bill.enqueue("ann")
    expected = [f"#{waiting.id} tests.bill", f"#{report.id} {noop.name}"]

    def dry_run(*flags):
        call_command(
            "pgjobs_erase", "--tag", "jane", "--dry-run", *flags, stdout=(out := StringIO())
        )
        return out.getvalue()

    assert dry_run().splitlines() == [
        "would erase: 2",
        *(f"would cancel: {one}" for one in expected),
    ]
    assert json.loads(dry_run("--json")) == {"matching": 2, "cancelled": expected}
    assert waiting.status == "pending"
