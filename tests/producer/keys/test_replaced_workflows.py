"""``replace`` acts on the work: its steps, its children, its approval and its time."""

from __future__ import annotations

from datetime import timedelta
from types import SimpleNamespace

import pytest
from django.db import connection
from django.utils import timezone

from django_pgjobs import Cancel, JobContext, enqueue_batch, enqueue_many, get_job
from django_pgjobs.exceptions import InvalidOption
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.producer.keys.succession import take_over_from_superseded
from django_pgjobs.store.keys.unique_keys import Duplicate
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop
from tests.producer.races import from_outside

pytestmark = pytest.mark.usefixtures("tables")


@pytest.fixture
def payroll(declare):
    paid, during = [], []

    @declare
    def approve(is_granted: bool) -> None:
        if not is_granted:
            raise Cancel("Refused.")

    @declare(unique_by="employee_id")
    def pay(employee_id: int, amount: int) -> None:
        while during:
            during.pop()()
        paid.append(amount)

    correct = pay.using(replace=True, if_missing="skip")
    return SimpleNamespace(approve=approve, pay=pay, correct=correct, paid=paid, during=during)


@pytest.mark.parametrize(
    ("when", "is_granted", "outcome", "paid"),
    [
        ("before", True, "replaced", [3100]),
        ("during", True, "found", [3000]),
        ("after", True, "missing", [3000]),
        ("before", False, "replaced", []),
        ("after", False, "missing", []),
    ],
)
def test_the_guides_correction_never_pays_twice_or_without_approval(
    payroll, when, is_granted, outcome, paid
):
    outcomes = []

    def correct(now):
        if now == when:
            outcomes.append(from_outside(payroll.correct, 7, 3100).outcome)

    payroll.pay.using(after=payroll.approve.enqueue(is_granted)).enqueue(7, 3000)
    payroll.during.append(lambda: correct("during"))
    correct("before")
    run_jobs()
    correct("after")
    run_jobs()

    assert (outcomes, payroll.paid) == ([outcome], paid)
    assert not ActiveJob.objects.exists()


def test_no_bulk_insert_creates_a_missing_job(payroll):
    payroll.pay.enqueue(1, 3000)
    corrections = [payroll.correct.prepare(employee, 3100) for employee in (1, 2, 2)]

    assert [one.outcome for one in enqueue_many(corrections)] == ["replaced", "missing", "missing"]
    batch = enqueue_batch(corrections, on_success=payroll.pay.prepare(3, 1))
    assert payroll.correct.using(batch=batch).enqueue(2, 3100).outcome == "missing"
    with pytest.raises(InvalidOption, match="if_missing"):
        enqueue_batch([], always=corrections[1])
    with pytest.raises(InvalidOption, match="if_missing"):
        enqueue_many([*corrections, payroll.pay.prepare(2, 3000)])
    run_jobs()
    assert payroll.paid == [3100, 1]


@pytest.mark.parametrize(
    "options", [{"replace": False}, {"if_started": "enqueue"}, {"if_missing": "no"}]
)
def test_if_missing_refuses_options_that_contradict_it(payroll, options):
    with pytest.raises(InvalidOption, match="if_missing"):
        payroll.correct.using(**options)


@pytest.mark.parametrize("is_granted", [True, False])
def test_an_added_job_waits_for_the_approval_of_the_old_one(payroll, is_granted):
    approval = payroll.approve.using(delay="1h").enqueue(is_granted)
    payroll.pay.using(after=approval).enqueue(7, 3000).send("note")

    assert payroll.pay.using(replace=True).enqueue(7, 3100).outcome == "added"
    run_jobs()
    assert payroll.paid == []
    advance("2h")
    run_jobs()
    assert payroll.paid == [3100] * is_granted
    assert not ActiveJob.objects.exists()


def test_an_added_job_does_not_wait_for_a_job_that_waits_for_it(payroll):
    first = payroll.pay.enqueue(7, 3000)
    second = payroll.pay.using(after=payroll.approve.using(after=first).enqueue(True))
    for job in (first, second.enqueue(7, 3000)):
        job.send("note")
    payroll.pay.using(replace=True).enqueue(7, 3100)
    run_jobs()

    assert payroll.paid == [3100]


@pytest.mark.parametrize("place", ["start", "step", "gap"])
def test_a_superseded_workflow_starts_no_further_step(declare, place):
    paid = []

    @declare(unique_by=[])
    def workflow(context: JobContext, amount: int) -> None:
        def reach(here):
            if (here, amount) == (place, 3000):
                from_outside(workflow.using(replace=True), 3100)

        reach("start")
        context.step("check", lambda: reach("step"))
        reach("gap")
        context.step("pay", lambda: paid.append(amount))

    old = workflow.enqueue(3000)
    run_jobs()

    assert paid == [3100]
    assert CompletedJob.objects.get(pk=old.id).end_reason == "superseded"
    assert old.status == "cancelled"


def test_a_workflow_that_replaces_itself_keeps_its_steps_and_children(declare, payroll):
    @declare(unique_by=[])
    def workflow(context: JobContext, month: int) -> None:
        if month < 3:
            context.step("next", lambda: workflow.using(replace=True).enqueue(month + 1).id)
        context.step("pay", lambda: payroll.pay.enqueue(month, month).id)

    workflow.enqueue(1)
    run_jobs()

    assert payroll.paid == [1, 2, 3]


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(
    "options", [{}, {"unique_by": []}, {"unique_by": [], "unique_for": "1d"}], ids=str
)
def test_only_the_new_workflows_child_runs(declare, options, is_late):
    paid = []

    @declare(**options)
    def child(amount: int) -> None:
        paid.append(amount)

    @declare(unique_by=[])
    def workflow(context: JobContext, amount: int) -> None:
        def spawn():
            if is_late and amount == 3000:
                from_outside(workflow.using(replace=True), 3100)
            return child.using(delay="1h").enqueue(amount).id

        context.wait_for_job("paid", context.step("spawn", spawn))

    workflow.enqueue(3000)
    run_jobs()
    if not is_late:
        workflow.using(replace=True).enqueue(3100)
        if options:
            # No sweep has cancelled the old child yet.
            assert child.using(delay="1h").enqueue(3100).created
        run_jobs()
    advance("2h")
    run_jobs()

    assert paid == [3100]
    assert not ActiveJob.objects.exists()


def test_a_shared_child_is_spared(declare, payroll):
    @declare(unique_by=[])
    def workflow(context: JobContext, employee_id: int) -> None:
        context.step("spawn", lambda: payroll.pay.using(delay="1h").enqueue(employee_id, 1).id)
        context.sleep("rest", "1d")

    workflow.enqueue(7)
    run_jobs()
    shared = payroll.pay.enqueue(7, 1)
    workflow.using(replace=True).enqueue(8)
    advance("2h")
    run_jobs()

    assert get_job(shared.id).status == "completed"


def test_a_running_child_starts_no_further_step(declare):
    paid = []

    @declare
    def child(context: JobContext, amount: int) -> None:
        if amount == 3000:
            context.step("check", lambda: from_outside(workflow.using(replace=True), 3100).id)
        context.step("pay", lambda: paid.append(amount))

    @declare(unique_by=[])
    def workflow(context: JobContext, amount: int) -> None:
        context.wait_for_job("paid", context.step("spawn", lambda: child.enqueue(amount).id))

    workflow.enqueue(3000)
    run_jobs()

    assert paid == [3100]


@pytest.mark.parametrize(("old", "new"), [(0, "1d"), ("1d", 0)])
def test_a_new_time_applies(payroll, old, new, caplog):
    payroll.pay.using(delay=old).enqueue(7, 3000)
    payroll.correct.using(delay=new).enqueue(7, 3100)
    run_jobs()

    assert payroll.paid == ([] if new else [3100])
    assert "reschedule()" not in caplog.text


@pytest.mark.parametrize("position", [0, 1])
@pytest.mark.parametrize(
    ("option", "column"),
    [("delay", "scheduled_at"), ("expires", "expires_at"), ("group", "group_key")],
)
def test_an_option_of_either_replacement_in_a_bulk_insert_applies(
    payroll, option, column, position
):
    payroll.pay.enqueue(7, 3000)
    before = getattr(ActiveJob.objects.get(), column)
    jobs = [payroll.correct.prepare(7, 3100)]
    jobs.insert(position, payroll.correct.using(**{option: "1d"}).prepare(7, 3100))

    enqueue_many(jobs)

    assert getattr(ActiveJob.objects.get(), column) != before


@pytest.mark.parametrize("choices", [("skip", "enqueue"), ("enqueue", "skip")], ids=str)
def test_a_replacement_that_skips_a_started_job_does_not_suppress_another(payroll, choices):
    old = payroll.pay.enqueue(7, 3000)
    old.send("note")

    enqueue_many(
        payroll.pay.using(replace=True, if_started=one).prepare(7, 3100) for one in choices
    )

    assert ActiveJob.objects.exclude(pk=old.id).get().payload["amount"] == 3100


def test_a_time_beyond_a_fixed_deadline_is_reported(payroll, caplog):
    payroll.pay.using(expires=timezone.now() + timedelta(hours=1)).enqueue(7, 3000)
    payroll.correct.using(delay="1d").enqueue(7, 3100)

    assert "expires" in caplog.text


@pytest.mark.parametrize("option", ["after", "after_ended"])
def test_a_later_dependent_of_a_superseded_job_waits_for_its_successor(declare, option):
    @declare(unique_by=[])
    def flow(context: JobContext) -> None:
        context.sleep("pause", 60)

    handles = []
    for _ in range(3):
        handles.append(flow.using(replace=True).enqueue())
        run_jobs()
    dependent = noop.using(**{option: handles[:2]}).enqueue()
    run_jobs()
    assert get_job(dependent.id).status == "blocked"

    advance("1h")
    run_jobs()
    assert get_job(dependent.id).status == "completed"


def test_the_stricter_condition_on_a_job_and_its_successor_applies(payroll):
    old = payroll.pay.enqueue(7, 3000)
    old.send("note")
    new = payroll.pay.using(replace=True, delay="1d").enqueue(7, 3100)
    run_jobs()
    dependent = noop.using(after_ended=old, after=new).enqueue()

    new.cancel()
    run_jobs()

    assert dependent.status == "cancelled"


def test_a_duplicate_that_failed_during_the_call_stays_a_parent(payroll):
    failed = payroll.approve.enqueue(False)
    fallback = noop.using(after_failed=[failed, noop.enqueue()]).enqueue()
    run_jobs()
    added = noop.enqueue()
    take_over_from_superseded(
        connection, added, [Duplicate(1, one.id, "finished") for one in (failed, fallback)]
    )
    run_jobs()

    assert added.status == "completed"


def test_a_child_that_replaces_its_workflow_is_not_cancelled_with_it(declare):
    @declare
    def child(context: JobContext) -> str:
        workflow.using(replace=True, delay="1d").enqueue()
        return context.step("finish", lambda: "done")

    @declare(unique_by=[])
    def workflow(context: JobContext) -> None:
        context.wait_for_job("child", context.step("spawn", lambda: child.enqueue().id))

    workflow.enqueue()

    assert run_jobs()[-1].result == "done"
