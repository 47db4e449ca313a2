"""ORM threads: the threads in which async handlers use the ORM, each with its own connections.

Django's connections belong to threads, so its async methods run in a thread that asgiref chooses.
By default that is one thread per process, where all queries wait for each other. Each
``ThreadSensitiveContext`` gets its own thread, but one per job would open and close a connection
for every job, with as many open as there are running jobs. So the jobs share a few contexts that
live as long as the worker.
See https://docs.djangoproject.com/en/stable/topics/async/#async-safety
"""

from __future__ import annotations

import asyncio
import logging
import os
import threading
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextvars import Context, ContextVar
from functools import partial
from queue import SimpleQueue
from time import monotonic
from typing import Any, Final

from asgiref.sync import sync_to_async
from django.db.backends.base.base import BaseDatabaseWrapper

from ...adapters.asgiref import ORM_THREADS, context_for
from ...sentry import pass_scope_to
from ...utils.script_prefix import apply_script_prefix
from ..attempts import Attempt
from ..frames import stack_of_thread
from ..run.connections.cleanup import (
    clean_connections,
    close_connections,
    mark_connections_shared,
    needs_cleaning,
)
from ..run.connections.redis_pools import RedisPools
from ..run.outcomes.reporting import errors_logged, log_in_thread
from ..run.slots import repair_slot, return_pooled_connections
from ..run.stopping.halts import haltable
from ..run.stopping.starters import is_fenced
from ..watchdog import VitalThread

#: With more abandoned threads than this, the worker has to restart. Each may hold connections.
MAX_ABANDONED: Final = 16

#: Seconds. A shorter call is probably about to return, even if its job has ended.
_STUCK_AFTER: Final = 1.0

#: The attempt that the current task belongs to.
_calling_attempt: Final[ContextVar[Attempt | None]] = ContextVar(
    "pgjobs_lane_caller", default=None
)

#: A queued call: its future, the function, and the attempt that made it, if any.
_Call = tuple[Future[Any], Callable[[], Any], Attempt | None]


class OrmThread(Executor):
    """A thread for ORM calls, and the context that selects it. Use only from the event loop.

    The calls of handlers that share an ORM thread interleave, so a transaction must start and
    finish within one call. Unlike that of asgiref's own executor, the thread can be replaced.
    """

    def __init__(self) -> None:
        ORM_THREADS.require()
        self._context = Context()
        # The process in which the thread is running, or None if it isn't running.
        self._pid: int | None = None
        # Executors by process id, for calls that arrive after close() or in a fork.
        self._fallback_executors = defaultdict[int, Executor](partial(ThreadPoolExecutor, 1))
        self._connections: list[BaseDatabaseWrapper] = []
        self._cleanup_task: asyncio.Task[None] | None = None
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        # Only the last thread takes calls. The earlier ones were abandoned in a stuck call.
        self._threads: list[threading.Thread] = []
        # The attempt whose call is running, and since when.
        self._running_call: tuple[Attempt, float] | None = None
        self._replace_lock = threading.Lock()

    @property
    def abandoned(self) -> int:
        """The number of replaced threads whose calls have not returned. Safe in any thread."""
        return len(self._threads[:-1])

    async def open(self) -> None:
        """Start the thread, without connecting to a database."""
        self._context = await context_for(self)
        self._pid = os.getpid()
        self._context.run(apply_script_prefix)
        self._context.run(RedisPools().activate)
        pass_scope_to(self._context)
        with self._replace_lock:
            self._add_thread()

    def build_job_context(self, attempt: Attempt) -> Context:
        """Return a fresh context for an attempt, which sends its calls to this ORM thread."""
        context = self._context.copy()
        context.run(_calling_attempt.set, attempt)
        return context

    def submit(self, function: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Run ``function`` in the thread, after the earlier calls. asgiref calls this."""
        if (pid := os.getpid()) != self._pid:
            # The thread has stopped, or a handler has forked. The call would wait forever.
            return self._fallback_executors[pid].submit(function, *args, **kwargs)
        future: Future[Any] = Future()
        self._calls.put(
            (future, haltable(partial(function, *args, **kwargs)), _calling_attempt.get())
        )
        return future

    def replace_if_stuck(self, is_over: Callable[[Attempt], bool]) -> None:
        """Abandon the thread if it is in a long call of an attempt that is over.

        Cancelling a task doesn't interrupt its call, which would block all the calls behind it.
        """
        if (current := self._running_call) is None:
            return
        attempt, since = current
        if monotonic() - since < _STUCK_AFTER or not is_over(attempt):
            return
        with self._replace_lock, errors_logged("Could not replace a stuck sync_to_async thread"):
            if self._running_call is not current:
                return
            stack = stack_of_thread(self._threads[-1].ident)
            self._add_thread()
            log_in_thread(
                logging.WARNING,
                "thread abandoned because a sync_to_async call outlived its job: id=%s name=%s. "
                "Stack:\n%s",
                attempt.job.id,
                attempt.job.job_name,
                stack,
            )

    def clean_if_needed(self) -> None:
        """Start resetting the connections before or after a handler, if needed. Does not wait."""
        if self._cleanup_task is None and any(map(needs_cleaning, self._connections)):
            # Tasks start in order, so this reaches the thread before any call of the next handler.
            self._cleanup_task = asyncio.create_task(self._clean(), context=self._context.copy())

    async def close(self) -> None:
        """Close the connections and stop the thread."""
        closed = self.submit(close_connections)
        # Drop the context, because asgiref keeps this executor for as long as one selects it.
        self._context = Context()
        self._pid = None
        self._calls.put(None)
        await asyncio.wrap_future(closed)

    async def _clean(self) -> None:
        try:
            await sync_to_async(clean_connections)()
        finally:
            self._cleanup_task = None

    def _add_thread(self) -> None:
        """Start a thread that takes all further calls. This abandons the previous thread."""
        thread = VitalThread(self._run, name="pgjobs-async-orm")
        thread.start()
        self._threads.append(thread)
        self._running_call = None
        self._connections = []

    def _run(self) -> None:
        """Run calls until the executor is closed, or another thread has replaced this one."""
        thread = threading.current_thread()
        with self._replace_lock:
            # Keep references to the thread's connections, so that the loop can check their state.
            connections = mark_connections_shared()
            self._connections = connections
        while self._threads[-1] is thread:
            if not self._run_next(thread, connections):
                return
        close_connections()
        self._threads.remove(thread)

    def _run_next(self, thread: threading.Thread, connections: list[BaseDatabaseWrapper]) -> bool:
        """Wait for a call and run it. Return False if ``close`` has been called."""
        if (call := self._calls.get()) is None:
            return False
        future, function, attempt = call
        if not future.set_running_or_notify_cancel():
            return True
        self._running_call = None if attempt is None else (attempt, monotonic())
        return_pooled_connections()
        try:
            resolve_future = partial(future.set_result, function())
        except BaseException as error:
            resolve_future = partial(future.set_exception, error)
        if attempt is not None:
            repair_slot(attempt, has_ended=False)
            _detach_connections(attempt, connections)
        # Clear this before the handler goes on, or its end could make an idle thread look stuck.
        with self._replace_lock:
            if self._threads[-1] is thread:
                self._running_call = None
        resolve_future()
        return True


def _detach_connections(attempt: Attempt, connections: list[Any]) -> None:
    """Detach the shared connections from an attempt whose call has returned.

    When an attempt is stopped, the queries of the connections that name it in ``pgjobs_starter``
    are cancelled. That must not hit another attempt's call. If the attempt has already been
    stopped, the connections are closed, so that the next call gets new ones.
    """
    for connection in connections:
        connection.pgjobs_starter = None
    if is_fenced(attempt.handler_context):
        close_connections()


class ClosingExecutor(ThreadPoolExecutor):
    """The executor for ``asyncio.to_thread``. Closes the thread's connections after each call."""

    def submit(self, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Run ``function`` in a thread."""
        return super().submit(_call_and_close, haltable(partial(function, *args, **kwargs)))


def _call_and_close(call: Callable[[], Any]) -> Any:
    try:
        return call()
    finally:
        close_connections()
