"""Workflows for real workers, one for each pool."""

from __future__ import annotations

import asyncio
import time

from django_pgjobs import JobContext, get_job, job
from tests.app.jobs import echo


def _run(context: JobContext) -> list:
    child = context.step("child", lambda: echo.enqueue("result").id, atomic=True)
    context.sleep("pause", 0.05)
    answer = context.receive("decision")
    silence = context.receive("silence", timeout=0.05)
    return [answer.value, silence.arrived, context.wait_for_job("wait", child).result]


@job(max_attempts=1)
def in_thread(context: JobContext) -> list:
    context.write("text")
    return _run(context)


@job(max_attempts=1, pool="processes")
def in_process(context: JobContext) -> list:
    return _run(context)


@job(max_attempts=1)
async def in_loop(context: JobContext) -> list:
    child = await context.astep("child", lambda: echo.enqueue("result").id, atomic=True)
    await context.asleep("pause", 0.05)
    answer = await context.areceive("decision")
    silence = await context.areceive("silence", timeout=0.05)
    return [answer.value, silence.arrived, (await context.await_for_job("wait", child)).result]


@job(pool="processes")
def guarded_in_process(context: JobContext) -> None:
    if context.claims == 1:
        context.step("charge", lambda: 1 / 0, max_attempts=2, backoff=0.05)


GRACE = 2


def _outlast_cancellation(context: JobContext) -> None:
    while not get_job(context.id).cancel():
        time.sleep(0.05)
    # Not is_cancelled: a step that has seen that isn't recorded.
    while not context._stop_reason:
        time.sleep(0.05)
    time.sleep(2 * GRACE)


def _cancel_in_step(context: JobContext) -> None:
    context.step("begun", lambda: _outlast_cancellation(context))
    context.step("next", int)


cancelled_in_thread = job(name="tests.cancelled_in_thread")(_cancel_in_step)
cancelled_in_process = job(name="tests.cancelled_in_process", pool="processes")(_cancel_in_step)


@job
async def cancelled_in_loop(context: JobContext) -> None:
    await asyncio.gather(context.astep("begun", lambda: _outlast_cancellation(context)))
    await context.astep("next", int)


@job(timeout=3, max_attempts=1)
async def stuck_in_loop(context: JobContext) -> None:
    await asyncio.gather(context.astep("begun", int), context.astep("stuck", asyncio.Event().wait))
