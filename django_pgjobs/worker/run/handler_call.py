"""Call a handler through the middleware chain, in a thread or an event loop.

::

    first middleware ──> second middleware ──> handler
                     <──                   <──

The chain is built the way Django builds its own: each factory is called once, with the rest of the
chain, and an asgiref adapter is inserted wherever sync and async middleware meet.
See https://docs.djangoproject.com/en/stable/topics/http/middleware/#asynchronous-support

Each handler runs in a ``Haltable`` block, through which the worker can stop it by force. A job's
*lifecycle* has the hooks that its kind of job, such as a workflow or a Celery task, runs after the
handler. A context is marked as *cut short* when its handler has run out of time.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
import threading
from collections.abc import Awaitable, Callable, Sequence
from datetime import timedelta
from functools import partial
from inspect import isawaitable
from typing import Any, Final

from asgiref.sync import async_to_sync, sync_to_async
from django.core.exceptions import ImproperlyConfigured, MiddlewareNotUsed

from ...definitions.definition import JobDefinition
from ...definitions.registry import Registry
from ...exceptions import JobTimeout
from ...handler.chunks import ChunkedJob
from ...handler.context import JobContext
from ...handler.lifecycle import Lifecycle
from ...handler.middleware import Factory, GetResult, can_run, find_factory
from ...handler.timeouts import TimeoutExtension, has_timed_out, monotonic
from ...outcomes import Cancel, Retry, Snooze, raise_if_outcome, returned_outcome
from .connections.cleanup import cancel_queries
from .event_loops import prepare_loop
from .stacks import noting_task
from .stopping.halts import Haltable, HaltableExecutor, await_haltable
from .stopping.programs import kill_awaited_programs, kill_programs
from .stopping.sharing import middleware_in_use

logger = logging.getLogger("django_pgjobs.worker")

#: If a handler raises one of these after its timeout, JobTimeout doesn't replace it. They are
#: either the handler's deliberate response to the timeout, or errors that the worker must act on.
_KEPT_AFTER_TIMEOUT: Final = (
    JobTimeout,
    Snooze,
    Retry,
    Cancel,
    MemoryError,
    KeyboardInterrupt,
    GeneratorExit,
)


class _ForkCounter:
    """Counts the forks between the original process and this one.

    Comparing process ids would also detect a fork, but costs two system calls per job.
    """

    def __init__(self) -> None:
        self.count = 0
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._note_fork)

    def _note_fork(self) -> None:
        self.count += 1


_forks: Final = _ForkCounter()


def call(definition: JobDefinition, context: JobContext) -> Any:
    """Call a handler in this thread and return its result, or raise its exception.

    An async handler gets its own event loop, which also enforces its timeout. The timer thread
    can't do that, because JobTimeout can't be raised in this thread while it waits for the loop.
    """
    if definition.is_async:
        return _call_in_own_loop(definition, context)
    forks_before = _forks.count
    lifecycle = definition.lifecycle
    context._runner_id = threading.get_ident()
    try:
        try:
            with Haltable(context):
                result = _bind(definition, context)()
            _exit_if_forked(forks_before)
            _raise_returned(result, lifecycle, context)
        except BaseException as error:
            _exit_if_forked(forks_before)
            lifecycle.after_call(context, error)
            raise
        # A sync decorator around a coroutine function returns an awaitable.
        if result is not None and isawaitable(result):
            with Haltable(context):
                result = async_to_sync(_await_noted)(result, lifecycle, context)
        else:
            lifecycle.after_call(context, None)
    except BaseException as error:
        _enforce_timeout(context, error)
        raise
    _enforce_timeout(context)
    return result


def _enforce_timeout(
    context: JobContext, error: BaseException | None = None, *, has_expired: bool = False
) -> None:
    """Raise JobTimeout if the handler ended after its timeout. Middleware can still catch it."""
    if has_expired or has_timed_out(context):
        context._is_cut_short = True
        if not (context._keeps_partial_work or issubclass(type(error), _KEPT_AFTER_TIMEOUT)):
            raise JobTimeout(
                "The handler ended after its timeout. To keep the outcome of a handler that "
                "catches its timeout, call keep_partial_work()."
            ) from error


def _call_in_own_loop(definition: JobDefinition, context: JobContext) -> Any:
    """Run an async handler in a new event loop, and block this thread until it has ended."""
    has_returned = threading.Event()

    def end_calls() -> None:
        # The handler may have been cancelled during a sync_to_async call. asgiref waits for that
        # call to return, so stop the queries and subprocesses that it may be waiting for.
        rounds = 0
        while not has_returned.wait(0.05):
            cancel_queries(context)
            kill_awaited_programs(context)
            rounds += 1
            # Kill the attempt's other subprocesses only in rounds 1, 2, 4 and so on, because
            # finding them is expensive, and the call may never return.
            if rounds.bit_count() == 1:
                kill_programs(context)

    async def run() -> Any:
        if (loop := asyncio.get_running_loop()).get_task_factory() is None:
            prepare_loop(loop)
            loop.set_default_executor(HaltableExecutor(thread_name_prefix="asyncio"))
        try:
            return await _acall_noted(definition, context)
        finally:
            if context._is_cut_short:
                threading.Thread(target=end_calls, name="pgjobs-end-calls", daemon=True).start()

    try:
        # This thread runs the handler's sync_to_async calls.
        with Haltable(context):
            return async_to_sync(run)()
    finally:
        has_returned.set()


async def _await(awaitable: Awaitable[Any], lifecycle: Lifecycle, context: JobContext) -> Any:
    """Await a handler's coroutine, and then tell the job's lifecycle how it ended."""
    context._runner_id = id(asyncio.current_task())
    try:
        result = await await_haltable(context, awaitable)
        _raise_returned(result, lifecycle, context)
    except BaseException as error:
        if not issubclass(type(error), GeneratorExit):
            await lifecycle.aafter_call(context, error)
        raise
    await lifecycle.aafter_call(context, None)
    return result


async def _await_noted(result: Awaitable[Any], lifecycle: Lifecycle, context: JobContext) -> Any:
    """Like ``_await``, but register the task, so that the worker can inspect or cancel it."""
    with noting_task(context):
        return await _await(result, lifecycle, context)


def _raise_returned(result: Any, lifecycle: Lifecycle, context: JobContext) -> None:
    """If the handler returned a Retry, Snooze or Cancel, raise it.

    It is chained to the error that the handler was responding to, if the lifecycle knows of one.
    """
    if result is not None and (outcome := returned_outcome(result)) is not None:
        outcome.__context__ = lifecycle.handled_error(context) or outcome.__context__
        raise outcome


async def acall(definition: JobDefinition, context: JobContext) -> Any:
    """Await an async handler in this event loop and return its result, or raise its exception.

    At its timeout the handler is cancelled. CancelledError becomes JobTimeout only here, outside
    the handler, because a task group in the handler cancels its tasks only on CancelledError.
    """
    forks_before = _forks.count
    try:
        if (timeout := definition.effective_timeout) is None:
            return await _await(_bind(definition, context)(), definition.lifecycle, context)
        return await _acall_in_time(definition, context, timeout)
    finally:
        _exit_if_forked(forks_before)


async def _acall_noted(definition: JobDefinition, context: JobContext) -> Any:
    """Like ``acall``, but register the task, so that the worker can inspect or cancel it."""
    with noting_task(context):
        return await acall(definition, context)


async def _acall_in_time(
    definition: JobDefinition, context: JobContext, timeout: timedelta
) -> Any:
    """Await an async handler, cancel it at its timeout, and then raise JobTimeout."""
    context._expires_at = monotonic() + timeout.total_seconds()
    loop = asyncio.get_running_loop()
    # Progress can extend the timeout. So asyncio's timeout starts without a deadline, and
    # _LoopTimer expires it when the time is really up.
    limit = asyncio.timeout(None)
    timer = _LoopTimer(limit, loop.time() + timeout.total_seconds(), context._timeout_extension)
    try:
        async with limit:
            result = await _await(_bind(definition, context)(), definition.lifecycle, context)
    except asyncio.CancelledError:
        raise
    except BaseException as error:
        # asyncio.timeout() turns its cancellation into a TimeoutError, with that as the cause.
        if type(error) is TimeoutError and limit.expired() and error.__cause__ is not None:
            context._is_cut_short = True
            # Keep the traceback of the cancellation: it shows where the handler was waiting.
            raise JobTimeout().with_traceback(error.__cause__.__traceback__) from None
        _enforce_timeout(context, error, has_expired=limit.expired())
        raise
    finally:
        timer.handle.cancel()
    _enforce_timeout(context, has_expired=limit.expired())
    return result


class _LoopTimer:
    """Expires an asyncio timeout at the loop's time ``at``, or later if progress extends it."""

    def __init__(
        self, limit: asyncio.Timeout, at: float, timeout_extension: TimeoutExtension
    ) -> None:
        self._limit = limit
        self._unextended_deadline = at
        self._timeout_extension = timeout_extension
        self.handle = asyncio.get_running_loop().call_at(at, self._expire_or_extend)

    def _expire_or_extend(self) -> None:
        at = self._unextended_deadline + self._timeout_extension.seconds
        if at > self.handle.when():
            self.handle = asyncio.get_running_loop().call_at(at, self._expire_or_extend)
        else:
            self._limit.reschedule(at)


def _bind(definition: JobDefinition, context: JobContext) -> Callable[[], Any]:
    """Bind the job's function to its arguments, or to all the jobs of a chunk."""
    if isinstance(context, ChunkedJob):
        return partial(definition.function, context.chunk)
    if definition.takes_context:
        return partial(definition.function, context, **context.arguments)
    return partial(definition.function, **context.arguments)


def _exit_if_forked(forks_before: int) -> None:
    """Exit this process if a handler has forked the worker and returned in the child.

    The child has one of the worker's threads and copies of all its connections. It would write the
    outcome to them in the middle of the worker's own traffic. Then it would wait for work forever
    and keep the connections open after the worker has exited.
    """
    if _forks.count == forks_before:
        return
    error = sys.exc_info()[1]
    # Use the exit code that the interpreter would use.
    if isinstance(error, SystemExit):
        code = error.code
    elif error is None:
        code = 0
    else:
        code = 1
    if not isinstance(code, int):
        code = 0 if code is None else 1
    os._exit(code)


def sync_chain(paths: Sequence[str], registry: Registry) -> GetResult | None:
    """Build the middleware chain for handlers that run in a thread; None if it is empty.

    Raises:
        ImproperlyConfigured: A path doesn't refer to a valid middleware.
    """

    def get_result(context: JobContext) -> Any:
        return call(registry.get(context.name), context)

    if (chain := _build_chain(paths, get_result, is_async=False)) is None:
        return None
    return lambda context: _checked(chain(context), registry, context)


def async_chain(paths: Sequence[str], registry: Registry) -> GetResult | None:
    """Like ``sync_chain``, for handlers that run in an event loop."""

    async def get_result(context: JobContext) -> Any:
        return await _acall_noted(registry.get(context.name), context)

    if (chain := _build_chain(paths, get_result, is_async=True)) is None:
        return None

    async def call_chain(context: JobContext) -> Any:
        return _checked(await chain(context), registry, context)

    return call_chain


def _checked(result: Any, registry: Registry, context: JobContext) -> Any:
    """Return the middleware chain's result, or raise if the attempt must not succeed.

    Middleware may have returned a Retry, Snooze or Cancel, or swallowed a workflow's suspension.
    """
    raise_if_outcome(result)
    registry.get(context.name).lifecycle.check_success(context)
    return result


def _build_chain(
    paths: Sequence[str], innermost: GetResult, *, is_async: bool
) -> GetResult | None:
    """Wrap ``innermost`` in the middleware, last one first. Return None if none is in use.

    ``is_async`` says whether ``innermost`` is async, and so whether the result must be.
    """
    chain = innermost
    chain_is_async = is_async
    for path in reversed(paths):
        factory = find_factory(path)
        is_async_here = _should_run_async(factory, chain_is_async)
        if is_async and not is_async_here:
            logger.warning(
                "The middleware %s is synchronous, so each async handler occupies one of the "
                "PGJOBS['ASYNC_THREADS'] threads while it runs. That limits their concurrency.",
                path,
            )
        adapted = _adapt(chain, is_async=chain_is_async, to_async=is_async_here)
        middleware = _create_middleware(factory, adapted, path)
        if middleware is not None:
            middleware_in_use[path, is_async] = middleware
            chain = middleware
            chain_is_async = is_async_here
    if chain is innermost:
        return None
    return _adapt(chain, is_async=chain_is_async, to_async=is_async)


def _should_run_async(factory: Factory, is_next_async: bool) -> bool:
    """Return whether to run a middleware as async. If it can, it matches the next in the chain."""
    if can_run(factory, is_async=is_next_async):
        return is_next_async
    return not is_next_async


def _adapt(call_next: GetResult, *, is_async: bool, to_async: bool) -> GetResult:
    if is_async == to_async:
        return call_next
    return sync_to_async(call_next) if to_async else async_to_sync(call_next)


def _create_middleware(factory: Factory, get_result: GetResult, path: str) -> GetResult | None:
    try:
        middleware: Any = factory(get_result)
    except MiddlewareNotUsed as reason:
        logger.debug("middleware not used: path=%s reason=%s", path, reason)
        return None
    if not callable(middleware):
        raise ImproperlyConfigured(
            f"The middleware factory {path!r} returned {middleware!r}. It must return a callable "
            "that takes the job context."
        )
    return middleware  # type: ignore[no-any-return]
