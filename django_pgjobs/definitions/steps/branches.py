"""The concurrent steps and waits of an async handler, as in ``asyncio.gather()``.

Each call runs in its own task, so that cancelling its caller doesn't abandon it. An exception is
held back until no call is running. Which one the handler sees first then depends on the journal,
and not on how long the calls took.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final, TypeVar

from ...outcomes import Suspended

T = TypeVar("T")

#: Iterations of the event loop in which an outcome passes through nested gathers and task groups.
_TURNS: Final = 16


class Deferred(BaseException):
    """Raised by new work that has to wait until the other branches have replayed their past."""


class Branches:
    """The calls in flight.

    Args:
        is_late: Tells whether the job has timed out, so that a cancellation can't wait.
        rank: Orders exceptions. Those with the lowest first number are raised together.
    """

    def __init__(
        self, is_late: Callable[[], bool], rank: Callable[[object], tuple[int, int]]
    ) -> None:
        self._rank = rank
        self._is_late = is_late
        # Each call's task, and the future that releases its exception.
        self._calls: dict[asyncio.Task[Any], asyncio.Future[None]] = {}
        self._closer: asyncio.Task[Any] | None = None
        self._is_aborted = self._has_raised = False

    async def run(self, call: Callable[[], Awaitable[T]]) -> T:
        """Await a step or a wait. A cancellation takes effect at the caller's next ``await``."""
        # Don't begin if a cancellation is due, or an exception is about to end the handler.
        await _take_turns(_TURNS if self._has_raised else 1)
        if self._is_aborted or self._closer not in {None, asyncio.current_task()}:
            raise asyncio.CancelledError
        task = asyncio.create_task(_capture(call))
        release = self._calls[task] = task.get_loop().create_future()
        task.add_done_callback(lambda _: self._release(_TURNS))
        was_cancelled = False
        try:
            was_cancelled = await self._outlast(task)
            result, error = task.result()
            if error is None:
                return result  # type: ignore[no-any-return]
            was_cancelled |= await self._outlast(release)
            if was_cancelled and isinstance(error, Suspended | Deferred):
                was_cancelled = False
                raise asyncio.CancelledError
            self._has_raised = True
            raise error
        finally:
            del self._calls[task]
            if was_cancelled:
                task.get_loop().call_soon(_cancel_again, asyncio.current_task())

    async def close(self) -> None:
        """Refuse the calls of other tasks, and wait for those that have begun."""
        self._closer = asyncio.current_task()
        if self._is_late():
            self.abort()
        # This also takes a deferred cancellation, which must not reach the worker's own code.
        if await self._outlast(asyncio.gather(_take_turns(1), *self._calls)):
            raise asyncio.CancelledError

    def abort(self) -> None:
        """Cancel the running steps."""
        if not self._is_aborted:
            self._is_aborted = True
            for task in self._calls:
                task.cancel()

    async def _outlast(self, future: asyncio.Future[Any]) -> bool:
        """Wait for a future, and return whether this task was cancelled meanwhile."""
        was_cancelled = False
        while not future.done():
            try:
                await asyncio.wait([future])
            except asyncio.CancelledError:
                was_cancelled = True
                if self._is_late():
                    self.abort()
        return was_cancelled

    def _release(self, turns: int) -> None:
        """Once no call has run for some turns, raise the exceptions of the lowest rank."""
        if not self._calls or not all(task.done() for task in self._calls):
            return
        if not turns:
            held = {
                release: self._rank(task.cancelled() or task.result()[1])
                for task, release in self._calls.items()
                if not release.done()
            }
            ordered = sorted(held, key=held.__getitem__)
            for release in ordered:
                if held[release][0] == held[ordered[0]][0]:
                    release.set_result(None)
        asyncio.get_running_loop().call_soon(self._release, turns - 1 if turns else 2 * _TURNS)


async def _capture(call: Callable[[], Awaitable[Any]]) -> tuple[Any, BaseException | None]:
    try:
        return await call(), None
    except BaseException as error:  # a task's SystemExit would stop the event loop
        return None, error


async def _take_turns(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


def _cancel_again(task: asyncio.Task[Any] | None) -> None:
    # asyncio.timeout() has withdrawn its cancellation if its block has ended.
    if task is not None and task.cancelling():
        task.uncancel()
        task.cancel()
