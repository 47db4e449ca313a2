"""Track the calls that handlers submit to executors, and cancel those that have not started.

After an attempt is interrupted, its queued calls would otherwise run at the same time as the job's
retry. The executor itself keeps running, because it may serve other jobs.

The jobs that such a call enqueues from a thread inherit the tenant and tags of the handler's job.
"""

from __future__ import annotations

import concurrent.futures
import logging
import sys
from collections.abc import Callable
from concurrent.futures import Executor, Future, ProcessPoolExecutor, ThreadPoolExecutor
from functools import wraps
from typing import Any, Final
from weakref import WeakKeyDictionary

from ...adapters.asgiref import SyncToAsyncCall
from ...handler.context import JobContext, running_job
from ...handler.submitted_calls import call_for_job, parent_job
from ...handler.timeouts import has_timed_out
from ...producer.keys.callers import record_await_callers
from ..process_changes import once, patch
from .event_loops import track_async_to_sync
from .outcomes.reporting import errors_logged, log_in_thread
from .stopping.sharing import find_shared
from .stopping.starters import Starter, started_by, starters

#: For each call that was submitted to a ``ProcessPoolExecutor``, that executor's ``id()``.
_process_pools: Final = WeakKeyDictionary[Future[Any], int]()


@once
def track_executor_calls() -> None:
    """Patch the executors, so that they record which attempt submits each call."""
    for executor_class in (ThreadPoolExecutor, ProcessPoolExecutor):
        patch(executor_class, "submit", _tracked(executor_class.submit))
    # This one lets a unique enqueue inside sync_to_async() know what has caused it.
    patch(SyncToAsyncCall, "__call__", record_await_callers(SyncToAsyncCall.__call__))
    track_async_to_sync()


def _tracked(submit: Callable[..., Future[Any]]) -> Callable[..., Future[Any]]:
    @wraps(submit)
    def tracked(executor: Executor, /, *args: Any, **kwargs: Any) -> Future[Any]:
        if args and (parent := parent_job()) is not None and _shares_objects(executor):
            args = (call_for_job, parent, *args)
        future = submit(executor, *args, **kwargs)
        if (job := running_job()) is not None:
            if isinstance(executor, ProcessPoolExecutor):
                _process_pools[future] = id(executor)
            starters[future] = Starter(job.id, job._fence_token)
        return future

    return tracked


def _shares_objects(executor: Executor) -> bool:
    """Return whether an executor's calls get their arguments without pickling."""
    if sys.version_info >= (3, 14):
        # This subclass of ThreadPoolExecutor is missing from some builds.
        pickling = getattr(concurrent.futures, "InterpreterPoolExecutor", None)
        if pickling is not None and isinstance(executor, pickling):
            return False
    return isinstance(executor, ThreadPoolExecutor)


def cancel_queued_calls_if_timed_out(job: JobContext) -> None:
    """Like ``cancel_queued_calls``, if the attempt has timed out and can't complete its job."""
    if has_timed_out(job) and not job._keeps_partial_work:
        cancel_queued_calls(job)


def cancel_queued_calls(job: JobContext) -> None:
    """Cancel an attempt's queued calls, unless other jobs can wait for them. Never raises."""
    with errors_logged("Could not cancel the queued calls of an attempt"):
        queued = [
            future for future in started_by(job, Future) if not (future.running() or future.done())
        ]
        # The objects that other jobs can reach, by id().
        shared = find_shared(job) if queued else {}
        count = 0
        for future in queued:
            # Don't cancel the calls of a process pool that isn't shared, because the worker kills
            # its processes. On Python 3.11, a cancelled call would then crash the executor before
            # it has failed its other calls.
            is_pool_killed = future in _process_pools and _process_pools[future] not in shared
            if not is_pool_killed and id(future) not in shared and future.cancel():
                count += 1
        if count:
            message = "cancelled the queued calls of an interrupted job: id=%s name=%s calls=%s"
            log_in_thread(logging.WARNING, message, job.id, job.name, count)
