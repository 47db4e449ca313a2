"""Lanes: the threads in which async handlers use the ORM, each with its own connections.

Django's connections belong to threads, so its async methods run in a thread that asgiref chooses.
By default that is one thread per process, where all queries wait for each other. Each
``ThreadSensitiveContext`` gets its own thread, but one per job would open and close a connection
for every job, with as many open as there are running jobs. So the jobs share a few contexts that
live as long as the worker.
See https://docs.djangoproject.com/en/stable/topics/async/#async-safety
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from typing import Any

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db.backends.base.base import BaseDatabaseWrapper

from ..run.connection_cleanup import (
    clean_connections,
    close_connections,
    needs_cleaning,
    share_connections,
)


class Lane:
    """A thread for ORM calls, and the context that selects it. Use only from the event loop.

    The calls of handlers that share a lane interleave, so a transaction must start and finish
    within one call.
    """

    def __init__(self) -> None:
        self._context = Context()
        # asgiref doesn't annotate this class.
        self._sensitive: Any = ThreadSensitiveContext()
        self._connections: list[BaseDatabaseWrapper] = []
        self._cleaning: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Start the thread, without connecting to a database."""
        await _run_in(self._context, self._sensitive.__aenter__())
        # Keep references to the thread's connections, so that the loop can check their state.
        self._connections = await self._call(share_connections)

    def context_of_job(self) -> Context:
        """Return a fresh context whose only variable selects this lane's thread."""
        return self._context.copy()

    def clean_if_needed(self) -> None:
        """Start resetting the connections before or after a handler, if needed. Does not wait."""
        if self._cleaning is None and any(map(needs_cleaning, self._connections)):
            # Tasks start in order, so this reaches the thread before any call of the next handler.
            self._cleaning = asyncio.create_task(self._clean(), context=self._context.copy())

    async def close(self) -> None:
        """Close the connections and stop the thread.

        If the process is exiting, the thread is already gone and calls raise RuntimeError.
        """
        with suppress(RuntimeError):
            await self._call(close_connections)
            await _run_in(self._context, self._sensitive.__aexit__(None, None, None))

    async def _clean(self) -> None:
        try:
            await sync_to_async(clean_connections)()
        finally:
            self._cleaning = None

    async def _call(self, function: Callable[[], Any]) -> Any:
        return await _run_in(self._context.copy(), sync_to_async(function)())


class ClosingExecutor(ThreadPoolExecutor):
    """The executor for ``asyncio.to_thread``. Closes the thread's connections after each call."""

    def submit(self, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Run ``function`` in a thread."""
        return super().submit(_call_and_close, function, *args, **kwargs)


def _call_and_close(function: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    try:
        return function(*args, **kwargs)
    finally:
        close_connections()


async def _run_in(context: Context, coroutine: Coroutine[Any, Any, Any]) -> Any:
    return await asyncio.get_running_loop().create_task(coroutine, context=context)
