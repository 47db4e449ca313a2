"""Set up the event loops in which handlers run, and track the loops that handlers start.

When the worker ends an attempt early, it cancels the asyncio tasks that the attempt has started.
So each task needs a *starter*, which names its attempt (stopping/starters.py). An attempt that has
been ended early is *fenced*.
"""

from __future__ import annotations

from asyncio import AbstractEventLoop, current_task
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from ...adapters.asgiref import TASKS, AsyncToSyncCall, wrapped_function
from ...exceptions import LeaseLost
from ...handler.context import JobContext, running_job
from ..process_changes import patch
from .stopping.halts import Halted
from .stopping.starters import Starter, create_task, starters

#: The worker calls async handlers through ``async_to_sync()`` too, but stops those by itself.
_WORKER_PACKAGE: Final = "django_pgjobs.worker."


def prepare_loop(loop: AbstractEventLoop) -> None:
    """Have a loop note which attempt starts each task, and keep quiet about stopped attempts."""
    loop.set_task_factory(create_task)
    if loop.get_exception_handler() is None:
        loop.set_exception_handler(_report_error)


def _report_error(loop: AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an error that no task has retrieved, unless it only ended a call of a stopped attempt.

    That attempt has been reported already. Also, this runs during garbage collection, when logging
    can crash Python 3.11 if a log handler uses a context variable, as Sentry's does.
    See https://github.com/python/cpython/issues/148891
    """
    is_stopped = "future" in context and isinstance(context.get("exception"), (Halted, LeaseLost))
    if not is_stopped:
        loop.default_exception_handler(context)


def track_async_to_sync() -> None:
    """Assign the task of an ``async_to_sync()`` call to its attempt, so it is cancelled with it.

    asgiref runs that task in another thread, in a new loop that lacks our task factory.
    """
    if not TASKS.holds:
        return
    main_wrap: Callable[..., Awaitable[None]] = AsyncToSyncCall.main_wrap

    def tracked(call: Any, /, *args: Any, **kwargs: Any) -> Awaitable[None]:
        start = partial(main_wrap, call, *args, **kwargs)
        module = str(getattr(wrapped_function(call), "__module__", ""))
        if (job := running_job()) is None or module.startswith(_WORKER_PACKAGE):
            return start()
        starter = Starter(job.id, job._fence_token)
        return _run_for(job, starter, start, is_cleanup=starter.is_fenced(job))

    patch(AsyncToSyncCall, "main_wrap", tracked)


async def _run_for(
    job: JobContext, starter: Starter, start: Callable[[], Awaitable[None]], *, is_cleanup: bool
) -> None:
    """Give the current task its starter, and then await the call.

    ``is_cleanup`` means that the attempt was already fenced when it made the call. The call is
    then part of the handler's cleanup, and isn't cancelled here.
    """
    # In one of our own loops, the task already has a starter.
    if (task := current_task()) is not None and task not in starters:
        starters[task] = starter
        # The attempt may have ended while the loop was starting, and missed the task.
        if starter.is_fenced(job) and not is_cleanup:
            task.cancel()
    await start()
