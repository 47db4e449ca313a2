"""Everything that we use of asgiref and that it doesn't document."""

from __future__ import annotations

import asyncio
from concurrent.futures import Executor, ThreadPoolExecutor
from contextvars import Context
from inspect import signature
from threading import get_ident
from typing import Any, Final

from asgiref.sync import AsyncToSync, SyncToAsync, ThreadSensitiveContext, sync_to_async

from . import Assumption

#: The class of what ``sync_to_async`` returns.
SyncToAsyncCall: Final = SyncToAsync

#: The class of what ``async_to_sync`` returns. Its ``main_wrap()`` is called in the caller's
#: thread, and returns the coroutine that the event loop runs.
AsyncToSyncCall: Final = AsyncToSync


async def context_for(executor: Executor) -> Context:
    """Return a new context in which ``sync_to_async`` submits its calls to ``executor``."""
    if "executor" in signature(ThreadSensitiveContext).parameters:
        sensitive: Any = ThreadSensitiveContext(executor=executor)
    else:
        # Before asgiref 3.14.
        sensitive = ThreadSensitiveContext()
        SyncToAsync.context_to_thread_executor[sensitive] = executor
    # It is never exited, because the calls of tasks that are still ending would then raise.
    context = Context()
    await asyncio.Task(sensitive.__aenter__(), context=context)
    return context


def find_sync_caller() -> Executor | None:
    """Return the executor of the thread that waits in ``async_to_sync`` for this coroutine."""
    return getattr(AsyncToSync.executors, "current", None)


def wrapped_function(call: AsyncToSync[Any, Any]) -> object:
    """Return the function that was passed to ``async_to_sync``."""
    return call.awaitable


async def _probe_orm_threads() -> bool:
    with ThreadPoolExecutor(1) as executor:
        used = await asyncio.Task(sync_to_async(get_ident)(), context=await context_for(executor))
        return used == executor.submit(get_ident).result()


async def _probe_caller() -> bool:
    return isinstance(find_sync_caller(), Executor)


def _probe_tasks() -> bool:
    return (
        callable(AsyncToSyncCall.main_wrap)
        and wrapped_function(AsyncToSyncCall(_probe_caller)) is _probe_caller
    )


ORM_THREADS: Final = Assumption(
    "asgiref", "async jobs would share unclean connections", _probe_orm_threads
)
CALLER: Final = Assumption("asgiref", "async tests commit the tasks they send", _probe_caller)
TASKS: Final = Assumption("asgiref", "async_to_sync() can outlast its job", _probe_tasks)
