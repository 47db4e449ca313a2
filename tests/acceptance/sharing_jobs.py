"""Jobs that start resources on first use, for themselves or for all jobs of their process."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import subprocess
import threading
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from pathlib import Path
from typing import Any

from django.contrib.auth.models import Group
from psycopg_pool import AsyncConnectionPool

from django_pgjobs import JobContext, job
from django_pgjobs.handler.timeouts import uninterruptible
from tests.acceptance.jobs import LONGEST, wait_until_true
from tests.ledger import note

opened: dict[str, Any] = {}
requests: asyncio.Queue[asyncio.Future[int]] = asyncio.Queue()
no_permits = asyncio.Semaphore(0)


@cache
def executor() -> ProcessPoolExecutor:
    return ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))


@cache
def echo() -> Any:
    return subprocess.Popen(
        ["sh", "-c", "cat; true"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    )


@uninterruptible
def use_programs(context: JobContext, file: str) -> None:
    """Write down the processes that answer."""
    echo().stdin.write(b"x")
    assert echo().stdout.read(1) == b"x"
    Path(file).write_text(f"{echo().pid} {executor().submit(os.getpid).result()}")
    note(context, "start")


def share(context: JobContext, file: str, hangs: bool) -> None:
    use_programs(context, file)
    wait_until_true(lambda: not hangs or context.is_cancelled, "no interruption")


async def answer_requests() -> None:
    while True:
        answer = await requests.get()
        answer.set_result(await asyncio.create_task(Group.objects.acount()))


async def share_in_loop(context: JobContext, file: str, hangs: bool) -> None:
    use_programs(context, file)
    if not opened:
        opened["pool"] = AsyncConnectionPool(
            os.environ["DATABASE_URL"], min_size=0, max_size=1, open=False
        )
        await opened["pool"].open()
        asyncio.create_task(answer_requests())  # noqa: RUF006
    if hangs:
        await asyncio.Event().wait()
    async with asyncio.timeout(LONGEST / 2), opened["pool"].connection():
        requests.put_nowait(answer := asyncio.Future())
        await answer


SHARING = {
    (pool, timeout): job(
        name=f"share.{pool}.{timeout}", pool=pool, queue=pool, timeout=timeout, max_attempts=1
    )(share_in_loop if pool == "async" else share)
    for pool in ("threads", "async", "processes")
    for timeout in (0.5, None)
}


@job(max_attempts=1)
async def keep_to_itself(context: JobContext, file: str) -> None:
    async def wait_for_permit() -> None:
        try:
            await no_permits.acquire()
        finally:
            note(context, "end")

    task = asyncio.create_task(wait_for_permit())
    program = await asyncio.create_subprocess_exec("sleep", str(2 * LONGEST))
    await asyncio.to_thread(Path(file).write_text, str(program.pid))
    note(context, "start")
    await asyncio.wait([task])


@job(pool="processes", queue="processes", max_attempts=1)
def leave_thread(context: JobContext) -> None:
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    note(context, "start")
    wait_until_true(lambda: context.is_cancelled, "no cancellation")


@job
def block_after_sharing(context: JobContext, file: str) -> None:
    opened["program"] = subprocess.Popen(["sleep", str(10 * LONGEST)], start_new_session=True)
    Path(file).write_text(str(opened["program"].pid))
    note(context, "start")
    threading.Event().wait()
