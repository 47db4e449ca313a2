"""Workflows for real workers, one for each pool."""

from __future__ import annotations

from django_pgjobs import JobContext, job
from tests.app.jobs import echo


def _run(context: JobContext) -> list:
    child = context.step("child", lambda: echo.enqueue("result").id, atomic=True)
    context.sleep("pause", 0.05)
    answer = context.receive("decision")
    silence = context.receive("silence", timeout=0.05)
    return [answer.value, silence.arrived, context.wait_for_job("wait", child).result]


@job(max_attempts=1)
def in_thread(context: JobContext) -> list:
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
