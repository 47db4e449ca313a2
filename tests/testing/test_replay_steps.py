"""``run_jobs(replay_steps=True)`` replays a handler after each step, and compares the paths."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count

import pytest

from django_pgjobs import JobContext, enqueue_batch, enqueue_many
from django_pgjobs.testing import advance, enqueued, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


def test_a_correct_handler_is_replayed_after_each_step_and_reported_once(declare):
    events = []

    @declare(max_attempts=1)
    def flow(context: JobContext):
        events.append("top")
        context.step("a", lambda: events.append("a"))
        try:
            context.step("b", lambda: events.append("b") or 1 / 0)
        except ZeroDivisionError:
            context.step("c", lambda: events.append("c"), max_attempts=1)
        return "done"

    flow.enqueue()
    (run,) = run_jobs(replay_steps=True)

    assert (run.outcome, run.result) == ("completed", "done")
    assert events == ["top", "a", "top", "b", "top", "c", "top"]


@pytest.mark.parametrize("then", ["step", "sleep"])
@pytest.mark.parametrize(("bills", "instead"), [([1, 2], "'invoice 2'"), ([1], "returned")])
def test_a_query_outside_the_steps_fails_the_test(declare, then, bills, instead):
    uninvoiced = bills.copy()

    @declare
    def bill(context: JobContext):
        for pk in uninvoiced.copy():
            context.step(f"invoice {pk}", partial(uninvoiced.remove, pk))
            getattr(context, then)(f"charge {pk}", int if then == "step" else 1)

    bill.enqueue()

    with pytest.raises(AssertionError, match=f"'invoice 1'.*'charge 1'.*{instead}"):
        run_jobs(replay_steps=True, raise_errors=False)
    assert uninvoiced == bills[1:]


def test_a_name_that_changes_fails_the_test(declare):
    numbers = count()

    @declare
    async def flow(context: JobContext):
        await context.astep(f"pay {next(numbers)}", int)

    flow.enqueue()

    with pytest.raises(AssertionError, match=r"'pay 0'.*returned.*'pay 1'"):
        run_jobs(replay_steps=True)


def test_a_replay_that_raises_fails_the_test(declare):
    rows = ["row"]

    @declare
    def flow(context: JobContext):
        context.step("delete", partial(rows.remove, rows[0]))

    flow.enqueue()

    with pytest.raises(AssertionError) as raised:
        run_jobs(replay_steps=True, raise_errors=False)
    assert isinstance(raised.value.__cause__, IndexError)


def test_a_loop_whose_single_step_marks_each_row_passes(declare):
    unsent = [1, 2, 3]

    @declare
    def mail(context: JobContext):
        for pk in unsent.copy():
            context.step(f"send {pk}", partial(unsent.remove, pk))

    job = mail.enqueue()
    run_jobs(replay_steps=True)

    assert (job.status, unsent) == ("completed", [])


def test_a_return_after_a_wait_passes(declare):
    unsubscribed = []

    @declare
    def drip(context: JobContext):
        if not unsubscribed:
            context.step("welcome", int)
            context.sleep("pause", 60)

    job = drip.enqueue()
    assert [run.outcome for run in run_jobs(replay_steps=True)] == ["snoozed"]
    unsubscribed.append(True)
    advance(60)
    run_jobs(replay_steps=True)

    assert job.status == "completed"


def test_parallel_branches_pass(declare):
    calls = []

    @declare
    async def flow(context: JobContext):
        async def branch(names):
            for name in names:
                await context.astep(name, partial(calls.append, name))

        await asyncio.gather(branch("abc"), branch("de"))
        await branch("f")

    job = flow.enqueue()
    run_jobs(replay_steps=True)

    assert (job.status, sorted(calls)) == ("completed", list("abcdef"))


def test_it_cannot_be_combined_with_a_crash_of_every_job():
    with pytest.raises(ValueError, match="replay_steps"):
        run_jobs(replay_steps=True, crash_after="handler")


@pytest.mark.parametrize(("in_step", "left"), [(False, 1), (True, 0)])
def test_only_a_workflow_has_children_to_cancel_as_on_a_worker(declare, in_step, left):
    def plan():
        noop.using(delay=3600).enqueue()

    @declare
    def campaign(context: JobContext):
        context.step("plan", plan) if in_step else plan()

    job = campaign.enqueue()
    run_jobs()
    job.cancel(children=True)
    run_jobs()

    assert len(enqueued(noop)) == left


@pytest.mark.parametrize("enqueue", [enqueue_many, enqueue_batch])
def test_a_job_that_is_prepared_before_the_first_step_is_a_child(declare, enqueue):
    @declare
    def payroll(context: JobContext):
        payments = [noop.using(delay=3600).prepare()]
        context.step("start", lambda: bool(enqueue(payments)), atomic=True)

    job = payroll.enqueue()
    run_jobs()
    assert len(enqueued(noop)) == 1

    job.cancel(children=True)
    run_jobs()

    assert not enqueued(noop)
