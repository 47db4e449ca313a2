"""Parallel waits end in the order of their events, however late the worker is."""

from __future__ import annotations

import asyncio

import pytest

from django_pgjobs import enqueue_batch
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


async def first_of(**branches):
    """Return the name of the branch that ends first, and cancel the others."""
    tasks = [asyncio.create_task(branch, name=name) for name, branch in branches.items()]
    done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for task in pending:
        task.cancel()
    (winner,) = done
    winner.result()
    return winner.get_name()


@pytest.fixture(params=[False, True], ids=["as listed", "reversed"])
def race(request):
    def race(**branches):
        return first_of(**dict(reversed(branches.items()) if request.param else branches.items()))

    return race


@pytest.fixture
def dunning(declare, race):
    """Return a job that charges after a day unless it is paid, and the list of its charges."""
    charges = []

    @declare
    async def dunning(context):
        async def charge():
            await context.asleep("grace", "1d")
            await context.astep("charge", lambda: charges.append(1))

        winner = await race(charged=charge(), paid=context.areceive("paid"))
        await context.asleep("survey", "7d")
        return winner

    job = dunning.enqueue()
    run_jobs()
    return job, charges


def finish(job):
    run_jobs()
    advance("30d")
    run_jobs()
    return job.result


@pytest.mark.quick
@pytest.mark.parametrize("paid_after", ["23h", "25h"])
def test_a_payment_that_is_there_when_the_worker_comes_prevents_the_charge(dunning, paid_after):
    job, charges = dunning
    advance(paid_after)
    job.send("paid")
    advance("2h")

    assert (finish(job), charges) == ("paid", [])


def test_a_decided_race_keeps_its_winner(dunning):
    job, charges = dunning
    advance("25h")
    run_jobs()
    job.send("paid")

    assert (finish(job), charges) == ("charged", [1])


@pytest.mark.parametrize("rival", ["sleep", "timeout", "job's timeout"])
@pytest.mark.parametrize("event", ["message", "job", "batch"])
@pytest.mark.parametrize("winner", ["event", "deadline"])
def test_the_earlier_event_wins(declare, race, rival, event, winner):
    never = noop.using(delay="90d").enqueue()
    child = noop.using(queue="children").prepare()
    batch = enqueue_batch([child])
    job_id = noop.using(queue="children").enqueue().id

    @declare(queue="flows")
    async def offer(context):
        events = {
            "message": lambda: context.areceive("signed"),
            "job": lambda: context.await_for_job("signed", job_id),
            "batch": lambda: context.await_for_batch("signed", batch.id),
        }
        deadlines = {
            "sleep": lambda: context.asleep("expiry", "1d"),
            "timeout": lambda: context.areceive("expiry", timeout="1d"),
            "job's timeout": lambda: context.await_for_job("expiry", never.id, timeout="1d"),
        }
        won = await race(event=events[event](), deadline=deadlines[rival]())
        await context.asleep("replay", "7d")
        return won

    job = offer.enqueue()
    run_jobs(queue="flows")
    advance("23h" if winner == "event" else "25h")
    job.send("signed")
    run_jobs(queue="children")
    advance("2h")

    assert finish(job) == winner


def test_the_message_of_a_wait_that_has_lost_stays_unread(declare, race):
    @declare
    async def vote(context):
        won = await race(a=context.areceive("a"), b=context.areceive("first", on="b"))
        return won, (await context.areceive("second", on="b")).value

    job = vote.enqueue()
    job.send("a")
    job.send("b", "kept")

    assert finish(job) == ("a", "kept")


def test_a_wait_does_not_wait_for_a_step_that_is_running(declare):
    @declare
    async def flow(context):
        is_running, has_ended = asyncio.Event(), asyncio.Event()

        async def work():
            is_running.set()
            async with asyncio.timeout(30):
                await has_ended.wait()

        async def listen():
            await is_running.wait()
            await asyncio.gather(context.areceive("a"), context.areceive("b"))
            has_ended.set()

        await asyncio.gather(context.astep("work", work), listen())

    job = flow.enqueue()
    job.send("a")
    job.send("b")
    run_jobs()

    assert job.status == "completed"
