"""Handler call: in a thread or an event loop, with its timeout, through the middleware.

::

    first ──> second ──> handler
          <──        <──

The chain of middleware is built as Django builds its own: each factory is called once, with the
rest of the chain. Where one middleware is synchronous and the next is not, an adapter of asgiref
stands between them.
See https://docs.djangoproject.com/en/stable/topics/http/middleware/#asynchronous-support
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections.abc import Awaitable, Sequence
from datetime import timedelta
from inspect import isawaitable
from typing import Any, Final, NoReturn

from asgiref.sync import async_to_sync, sync_to_async
from django.core.exceptions import ImproperlyConfigured, MiddlewareNotUsed

from ...definitions.attempts.chunks import ChunkedJob
from ...definitions.attempts.context import JobContext
from ...definitions.attempts.middleware import Factory, GetResult, can_run, find_factory
from ...definitions.definition import JobDefinition
from ...definitions.registry import Registry
from ...exceptions import JobTimeout

logger = logging.getLogger("django_pgjobs.worker")


class _Forks:
    """Counts the forks between the first process and this one.

    Comparing process ids would detect a fork, too, but takes a system call before and after each
    handler.
    """

    def __init__(self) -> None:
        self.count = 0
        os.register_at_fork(after_in_child=self._note_fork)

    def _note_fork(self) -> None:
        self.count += 1


_forks: Final = _Forks()


def call(definition: JobDefinition, context: JobContext) -> Any:
    """Call a handler in this thread; return what it returns.

    A coroutine function runs in an event loop of its own, which also enforces its timeout: this
    thread waits for it in a lock, where no exception can be raised.

    Raises:
        BaseException: what the handler raises.
    """
    if definition.is_async:
        return async_to_sync(acall)(definition, context)
    before = _forks.count
    try:
        result = _begin(definition, context)
    finally:
        if _forks.count != before:
            _end_fork()
    # A decorator may have wrapped a coroutine function in a plain one.
    if result is not None and isawaitable(result):
        return async_to_sync(_await)(result)
    return result


async def acall(definition: JobDefinition, context: JobContext) -> Any:
    """Call a coroutine function in this event loop; return what it returns.

    At its timeout it is cancelled. JobTimeout replaces CancelledError only here, outside of the
    handler: a task group inside it would not cancel its tasks if it met anything else.

    Raises:
        JobTimeout: the handler was cancelled at its timeout.
        BaseException: what the handler raises.
    """
    before = _forks.count
    try:
        if definition.timeout is None:
            return await _begin(definition, context)
        return await _begin_in_time(definition, context, definition.timeout)
    finally:
        if _forks.count != before:
            _end_fork()


async def _begin_in_time(
    definition: JobDefinition, context: JobContext, timeout: timedelta
) -> Any:
    limit = asyncio.timeout(timeout.total_seconds())
    try:
        async with limit:
            return await _begin(definition, context)
    except TimeoutError as error:
        if not limit.expired() or error.__cause__ is None:
            raise
        # With the frames in which it was cancelled, so that they are on record.
        raise JobTimeout().with_traceback(error.__cause__.__traceback__) from None


def _begin(definition: JobDefinition, context: JobContext) -> Any:
    """Call the function: with the arguments of one job, or with all jobs of a chunk."""
    if isinstance(context, ChunkedJob):
        return definition.function(context.chunk)
    if definition.takes_context:
        return definition.function(context, **context.arguments)
    return definition.function(**context.arguments)


async def _await(result: Awaitable[Any]) -> Any:
    return await result


def _end_fork() -> NoReturn:
    """End this process: a handler has forked the worker and returned in the child.

    The child has one thread of the worker and copies of all its connections. It would write the
    outcome on those, in the middle of the worker's own messages; then it would wait for work for
    ever, and keep the connections open when the worker is gone.
    """
    error = sys.exc_info()[1]
    # The exit code that the interpreter gives a program that ends in this way.
    code = error.code if isinstance(error, SystemExit) else int(error is not None)
    os._exit(code if isinstance(code, int) else int(code is not None))


def sync_chain(paths: Sequence[str], registry: Registry) -> GetResult | None:
    """Return the chain around handlers that run in a thread; None without any middleware.

    Raises:
        ImproperlyConfigured: a path leads to no middleware.
    """

    def get_result(context: JobContext) -> Any:
        return call(registry.get(context.name), context)

    return _chain(paths, get_result, is_async=False)


def async_chain(paths: Sequence[str], registry: Registry) -> GetResult | None:
    """Return the chain around handlers that run in an event loop; None without any middleware.

    Raises:
        ImproperlyConfigured: a path leads to no middleware.
    """

    async def get_result(context: JobContext) -> Any:
        return await acall(registry.get(context.name), context)

    return _chain(paths, get_result, is_async=True)


def _chain(paths: Sequence[str], innermost: GetResult, *, is_async: bool) -> GetResult | None:
    chain, chain_is_async = innermost, is_async
    for path in reversed(paths):
        factory = find_factory(path)
        is_async_here = _is_async(factory, chain_is_async)
        if is_async and not is_async_here:
            logger.warning(
                "The middleware %s is synchronous. Each handler in the event loop holds one of "
                "the PGJOBS['ASYNC_THREADS'] threads while it runs: no more run at a time.",
                path,
            )
        adapted = _adapt(chain, chain_is_async, is_async_here)
        middleware = _make(factory, adapted, path)
        if middleware is not None:
            chain, chain_is_async = middleware, is_async_here
    return None if chain is innermost else _adapt(chain, chain_is_async, is_async)


def _is_async(factory: Factory, is_next_async: bool) -> bool:
    """Return whether to make a middleware async: like the next in the chain, if it can be."""
    return is_next_async if can_run(factory, is_async=is_next_async) else not is_next_async


def _adapt(call_next: GetResult, is_async: bool, to_async: bool) -> GetResult:
    if is_async == to_async:
        return call_next
    return sync_to_async(call_next) if to_async else async_to_sync(call_next)


def _make(factory: Factory, get_result: GetResult, path: str) -> GetResult | None:
    try:
        middleware: Any = factory(get_result)
    except MiddlewareNotUsed as reason:
        logger.debug("middleware not used: path=%s reason=%s", path, reason)
        return None
    if not callable(middleware):
        raise ImproperlyConfigured(
            f"The middleware {path!r} returned {middleware!r} when it was given get_result. It "
            "must return a function that takes the context."
        )
    return middleware  # type: ignore[no-any-return]
