"""End what an attempt has started and left running, unless other jobs use it too.

These *leftovers* are its subprocesses (*programs*), asyncio tasks, calls that are queued in an
executor, queries and transactions. Whatever other jobs can reach is *shared*, and keeps running:
see sharing.py. To *fence* an attempt is to refuse its further queries and programs (starters.py).

Every early end of an attempt goes through ``ending_leftovers_after``, whether its handler has
returned or not.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from time import sleep
from typing import Any, Final

from ....handler.context import JobContext
from ...watchdog import run_in_thread
from ..connections.cleanup import end_database_work
from ..executors import cancel_queued_calls_if_timed_out
from ..outcomes.reporting import errors_logged, log_in_thread
from .programs import has_programs_in_group, kill_programs, killing_awaited_programs
from .sharing import find_shared
from .starters import fence, started_by

#: Seconds that cancelled tasks get to clean up before their queries are refused.
_TASKS_END_WITHIN: Final = 1.0

_CLEANUP_FAILED: Final = "Could not end what an attempt has started"


@contextmanager
def ending_leftovers_after(job: JobContext) -> Iterator[None]:
    """End an attempt's leftovers after the block. Safe in any thread, and may take seconds.

    A handler that is still running must get its outcome in the block, before it sees its programs
    and queries fail.
    """
    with errors_logged(_CLEANUP_FAILED):
        try:
            with killing_awaited_programs(job):
                yield
                # Fence the handler now, because it would keep running during the slow search for
                # shared objects. end_database_work() fences its tasks, once the shared ones are
                # known.
                fence(job, with_tasks=False)
        finally:
            cancel_tasks(job)
            end_database_work(job)
            kill_programs(job)
            cancel_queued_calls_if_timed_out(job)


def end_leftovers(job: JobContext) -> None:
    """End the leftovers of a handler that has returned."""
    with ending_leftovers_after(job):
        pass


async def aend_leftovers(job: JobContext) -> None:
    """Like ``end_leftovers``, in an event loop. The attempt's tasks may clean up first."""
    with suppress(asyncio.CancelledError):
        if _running_tasks(job):
            await asyncio.wrap_future(run_in_thread(cancel_tasks, job))
        if tasks := _running_tasks(job):
            await asyncio.wait(tasks, timeout=_TASKS_END_WITHIN)
    # Don't use the loop's executor: its threads may all be waiting for programs that this kills.
    with suppress(asyncio.CancelledError):
        await asyncio.wrap_future(run_in_thread(end_leftovers, job))


def _running_tasks(job: JobContext) -> list[asyncio.Task[Any]]:
    return [task for task in started_by(job, asyncio.Task) if not task.done()]


def cancel_tasks(job: JobContext) -> None:
    """Cancel an attempt's own tasks, and mark the shared ones as no longer belonging to it."""
    with errors_logged(_CLEANUP_FAILED):
        tasks, names = started_by(job, asyncio.Task), []
        shared = {} if all(task.done() for task in tasks) else find_shared(job)
        for task, starter in tasks.items():
            if task.done():
                continue
            # Marking its branch also spares the queries and programs that the task starts.
            if id(task) in shared and starter.branch:
                starter.branch.is_shared = True
                continue
            if not task.cancelling():
                names.append(getattr(task.get_coro(), "__qualname__", task.get_name()))
            # Its loop may be closed.
            with suppress(RuntimeError):
                task.get_loop().call_soon_threadsafe(task.cancel)
        if names:
            message = "cancelled the tasks of an interrupted job: id=%s name=%s tasks=%s"
            log_in_thread(logging.WARNING, message, job.id, job.name, names)


def needs_new_process(job: JobContext, threads: list[threading.Thread]) -> bool:
    """Return whether an attempt has left threads or programs that end only with its process.

    Args:
        threads: The threads that were running before the attempt.
    """
    # First check as if nothing were shared, which usually avoids the slow search.
    if not _has_unshared_threads_or_programs(threads, {}):
        return False
    shared = find_shared(job)
    for _ in range(10):
        if not _has_unshared_threads_or_programs(threads, shared):
            return False
        # A killed process takes a moment to go.
        sleep(0.01)
    message = "replacing a process to end an interrupted job's threads and programs: id=%s name=%s"
    log_in_thread(logging.WARNING, message, job.id, job.name)
    return True


def _has_unshared_threads_or_programs(
    threads: list[threading.Thread], shared: Mapping[int, Any]
) -> bool:
    """Return whether any unshared program is running, or an unshared thread that is new.

    A thread is new if it isn't in ``threads``. The worker's own threads don't count.
    """
    new_threads = [
        thread
        for thread in threading.enumerate()
        if thread not in threads and id(thread) not in shared
    ]
    return any(
        not thread.name.startswith("pgjobs-") for thread in new_threads
    ) or has_programs_in_group(shared)
