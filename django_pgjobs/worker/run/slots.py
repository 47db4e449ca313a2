"""Repair what a handler leaves behind in its slot, so that unrelated jobs don't fail.

The pools call ``repair_slot`` after each job. It deals with two things:

- Connections that the handler's own threads took from Django's connection pool, and never
  returned before they exited.
- An event loop that is still marked as running in the worker's thread. To *suspend* such a loop is
  to remove that mark. It is restored if a later job uses the loop.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import threading
from asyncio import _get_running_loop, _set_running_loop
from asyncio.base_subprocess import BaseSubprocessTransport
from typing import Any, Final

from django.db.backends.signals import connection_created
from django.dispatch import receiver

from ...handler.context import JobContext
from ..attempts import Attempt
from ..monkey_patches import has_green_threads
from .connections.cleanup import QueryMonitor, close_connection, close_connections
from .outcomes.reporting import errors_logged, log_in_thread
from .stopping.programs import kill_programs
from .stopping.starters import Starter, starters

#: The thread that has taken each connection from one of Django's connection pools.
_borrowers: Final[dict[Any, threading.Thread]] = {}
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_borrowers.clear)


def repair_slot(attempt: Attempt, *, has_ended: bool = True) -> None:
    """Clean up after a job's code has run in this thread. Never raises.

    This returns the pooled connections of finished threads, and suspends an event loop that the
    job has left running.

    Args:
        has_ended: False if the handler is still running, and only one of its ORM calls has
            returned. The loop's subprocesses are then left alone.
    """
    if _borrowers and (count := return_pooled_connections()):
        message = (
            "returned the connections of finished threads after a job: id=%s name=%s count=%s"
        )
        log_in_thread(logging.INFO, message, attempt.job.id, attempt.job.job_name, count)
    # Leave the loop alone under green threads, which see each other's loops.
    if (loop := _get_running_loop()) is None or has_green_threads():
        return
    with errors_logged("Could not suspend the event loop that a job has left running"):
        # Playwright's sync API leaves a loop running until stop(), so Django would refuse queries.
        _set_running_loop(None)
        # While the loop ran, Django couldn't see this thread's connections, and may have opened
        # others in their place.
        close_connections()
        return_pooled_connections(including_thread=threading.current_thread())
        # A loop without a task factory hasn't been suspended before. The factory restores the mark
        # when a later job creates a task.
        if loop.get_task_factory() is None:
            loop.set_task_factory(_resume_loop)
            message = "suspended an event loop that a job has left running: id=%s name=%s"
            log_in_thread(logging.WARNING, message, attempt.job.id, attempt.job.job_name)
            if has_ended:
                _kill_loop_programs(loop, attempt)


def _kill_loop_programs(loop: asyncio.AbstractEventLoop, attempt: Attempt) -> None:
    """Kill the subprocesses that an event loop has started, unless other jobs share them.

    Otherwise each retry of a Playwright job would leave another browser running.
    """
    # Assign the loop's subprocesses to a stand-in context, and kill those of the stand-in. It
    # lacks the attempt's fencing token, so the attempt's other subprocesses are spared.
    owner = JobContext(id=attempt.job.id, name=attempt.job.job_name)
    # Find the subprocesses through their asyncio transports. They weren't recorded when they
    # started, because Playwright starts them in a greenlet, which doesn't inherit the job's
    # context variables. Avoid gc.get_objects(): its references break the tuples that other threads
    # are building.
    for referrer in gc.get_referrers(*BaseSubprocessTransport.__subclasses__()):
        if (
            issubclass(type(referrer), asyncio.SubprocessTransport)
            and vars(referrer).get("_loop") is loop
        ):
            starters[referrer.get_extra_info("subprocess")] = Starter(owner.id, owner._fence_token)
    kill_programs(owner)


def _resume_loop(loop: asyncio.AbstractEventLoop, coro: Any, **options: Any) -> asyncio.Task[Any]:
    """Create a task, and resume its suspended loop. A later job may be using a cached browser."""
    if loop.is_running():
        _set_running_loop(loop)
    return asyncio.Task(coro, loop=loop, **options)


def return_pooled_connections(including_thread: threading.Thread | None = None) -> int:
    """Give the connections of finished threads back to their pool, which Django never does.

    Return how many there were. The thread ``including_thread`` is treated as finished too.
    """
    if not _borrowers:
        return 0
    # Copy the dict first, so that a thread that starts meanwhile doesn't look finished.
    borrowers = _borrowers.copy()
    alive = set(threading.enumerate()) - {including_thread}
    count = 0
    for connection, thread in borrowers.items():
        # Several threads may be here. The one that pops the entry returns the connection.
        must_return = thread not in alive and _borrowers.pop(connection, None) is not None
        if must_return and connection.connection and not connection.allow_thread_sharing:
            with errors_logged("Could not return a connection to its pool"):
                connection.inc_thread_sharing()
                close_connection(connection)
                count += 1
    return count


@receiver(connection_created)
def _note_pooled_connection(connection: Any, **kwargs: Any) -> None:
    if QueryMonitor.is_started and getattr(connection, "pool", None):
        if connection not in _borrowers:
            # A single job can start more threads than the pool has connections.
            return_pooled_connections()
        _borrowers[connection] = threading.current_thread()
