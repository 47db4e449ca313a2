"""The concurrent steps and waits of an async handler, as in ``asyncio.gather()``.

A *call* is one step or wait that the handler awaits, and concurrent calls are *branches*. Here, a
call's *outcome* is its result or its exception, and to *deliver* it is to let the handler's
``await`` return or raise. The *journal* (journal.py) has the steps that earlier attempts stored.

Each call runs in its own task, so that cancelling its caller doesn't abandon it. The handler gets
new results one by one, as they are recorded. Stored results and all exceptions are held back until
no call is running, then delivered in the journal's order, so a race always has the same winner.

A worker may resume a job after several of its waits are over. They end one by one, in the order of
their events, and only then does a new step begin. So a race has the winner that it would have had
with a worker that is never late.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeVar, cast

from ...outcomes import Suspended

T = TypeVar("T")

#: The categories of outcomes, in the order in which the handler gets them. STORED means stored by
#: an earlier attempt. The three in the middle are calls that have raised Deferred.
(
    NEW_RESULT,
    STORED_RESULT,
    STORED_FAILURE,
    DEFERRED_WAIT,
    ENDED_WAIT,
    DEFERRED_STEP,
    NEW_ERROR,
    SUSPENSION,
) = range(8)

#: Event loop iterations that an outcome needs to pass through nested gathers and task groups.
_NESTING_ITERATIONS: Final = 16

#: Wraps each call in its task. The worker sets it, to halt the call along with its handler.
call_wrapper: Final = ContextVar[Callable[[Awaitable[Any]], Awaitable[Any]]](
    "pgjobs_call_wrapper", default=lambda call: call
)


class Rank(NamedTuple):
    """An outcome's place in the order of delivery. The lowest rank comes first."""

    category: int
    # Outcomes with the same category and turn are delivered together. Each result has its own
    # turn, that of an ended wait is the time of its event, and all exceptions have turn 0.
    turn: int = 0
    # The position of the step that has failed.
    position: int = 0


class Deferred(BaseException):
    """Raised by a call that must let others go first. It is made again when its turn has come."""

    def __init__(self, rank: Rank) -> None:
        self.rank = rank


@dataclass(slots=True)
class Branch:
    """One call of an async handler, which may be deferred once for each reason.

    Attributes:
        is_parallel: Another task than the handler's own awaits it.
        may_defer_start: It has not yet let stored outcomes and waits go before its start.
        may_defer_end: It is a wait, and has not yet let earlier events go before its end.
    """

    is_parallel: bool
    may_defer_start: bool = True
    may_defer_end: bool = True


#: The call that the running task makes, or None in a synchronous one.
current_branch: Final = ContextVar[Branch | None]("pgjobs_branch", default=None)


class Branches:
    """The calls in flight.

    Args:
        has_timed_out: Tells whether the job has timed out, so that a cancellation can't wait.
        count_running_steps: Tells how many calls are in a step's function.
    """

    def __init__(
        self, has_timed_out: Callable[[], bool], count_running_steps: Callable[[], int]
    ) -> None:
        self._count_running_steps = count_running_steps
        self._has_timed_out = has_timed_out
        self._calls: set[asyncio.Task[Any]] = set()
        self._held_outcomes: dict[asyncio.Future[None], Rank] = {}
        # Whether two calls have ever been in flight at once.
        self.is_concurrent = False
        self._is_delivering = False
        # The task that has called close(). No other task may begin a call after that.
        self._closing_task: asyncio.Task[Any] | None = None
        self._is_aborted = False
        # Whether a call's exception has been delivered.
        self._has_raised = False

    async def run(self, call: Callable[[], Awaitable[T]], rank: Callable[[object], Rank]) -> T:
        """Await a step or a wait. A cancellation takes effect at the caller's next ``await``.

        ``rank`` takes the call's exception, or None, and returns its place in the delivery order.
        """
        # Don't begin if a cancellation is due, or an exception is about to end the handler.
        await _yield_to_loop(_NESTING_ITERATIONS if self._has_raised else 1)
        is_closed_by_other_task = self._closing_task not in {None, asyncio.current_task()}
        if self._is_aborted or is_closed_by_other_task:
            raise asyncio.CancelledError
        task = asyncio.create_task(_capture(call))
        self._calls.add(task)
        self.is_concurrent |= len(self._calls) > 1
        was_cancelled = False
        try:
            was_cancelled = await self._wait_ignoring_cancellation(task)
            if task.cancelled():
                result = None
                error: BaseException | None = asyncio.CancelledError()
            else:
                result, error = task.result()
            # Wait for this outcome's turn, unless it is the result of a handler without branches.
            if self.is_concurrent or error is not None:
                was_cancelled |= await self._wait_ignoring_cancellation(self._hold(rank(error)))
            if error is None:
                return cast("T", result)
            # If the caller was cancelled and its call has no real outcome, cancel it right now.
            if was_cancelled and isinstance(error, Suspended | Deferred):
                was_cancelled = False
                raise asyncio.CancelledError
            self._has_raised = True
            raise error
        finally:
            self._calls.remove(task)
            # Pass on the cancellation that was held back while the call ran.
            if was_cancelled:
                task.get_loop().call_soon(_cancel_again, asyncio.current_task())

    async def close(self) -> None:
        """Refuse the calls of other tasks, and wait for those that have begun."""
        self._closing_task = asyncio.current_task()
        if self._has_timed_out():
            self.abort()
        # This also consumes a held-back cancellation, which must not reach the worker's code.
        if await self._wait_ignoring_cancellation(asyncio.gather(_yield_to_loop(1), *self._calls)):
            raise asyncio.CancelledError

    def abort(self) -> None:
        """Cancel the running steps."""
        if not self._is_aborted:
            self._is_aborted = True
            for task in self._calls:
                task.cancel()

    async def _wait_ignoring_cancellation(self, future: asyncio.Future[Any]) -> bool:
        """Wait for a future, and return whether this task was cancelled meanwhile."""
        was_cancelled = False
        while not future.done():
            try:
                await asyncio.wait([future])
            except asyncio.CancelledError:
                was_cancelled = True
                if self._has_timed_out():
                    self.abort()
        return was_cancelled

    def _hold(self, rank: Rank) -> asyncio.Future[None]:
        """Return a future that is done when the handler may get the outcome with this rank."""
        delivery = asyncio.get_running_loop().create_future()
        self._held_outcomes[delivery] = rank
        if not self._is_delivering:
            self._is_delivering = True
            self._deliver(2 * _NESTING_ITERATIONS)
        return delivery

    def _deliver(self, iterations_left: int) -> None:
        """Deliver the held outcomes in order, and give the handler time to react to each.

        This schedules itself once per iteration of the event loop, and delivers the first outcomes
        in the order whenever ``iterations_left`` has counted down to zero.
        """
        loop = asyncio.get_running_loop()
        if iterations_left:
            loop.call_soon(self._deliver, iterations_left - 1)
            return
        first = min(self._held_outcomes.values(), default=None)
        running = len(self._calls) - len(self._held_outcomes)
        if first is not None and first.category == ENDED_WAIT:
            # Its event has come before the end of any step that is still running.
            running -= self._count_running_steps()
        # Stop if nothing is held, or if the first outcome must wait for a call that is still
        # running. That call's _hold() starts the delivery again.
        if first is None or (first.category != NEW_RESULT and running > 0):
            self._is_delivering = False
            return
        together = [
            delivery
            for delivery, rank in self._held_outcomes.items()
            if rank.category == first.category and rank.turn == first.turn
        ]
        together.sort(key=lambda delivery: self._held_outcomes[delivery].position)
        for delivery in together:
            del self._held_outcomes[delivery]
            delivery.set_result(None)
        loop.call_soon(self._deliver, 2 * _NESTING_ITERATIONS)


async def _capture(call: Callable[[], Awaitable[Any]]) -> tuple[Any, BaseException | None]:
    """Await a call, and return its result and its exception, one of which is None."""
    try:
        return await call_wrapper.get()(call()), None
    except BaseException as error:  # a task's SystemExit would stop the event loop
        return None, error


async def _yield_to_loop(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


def _cancel_again(task: asyncio.Task[Any] | None) -> None:
    """Repeat a cancellation that was held back, if it is still requested."""
    # asyncio.timeout() has withdrawn its cancellation if its block has ended.
    if task is not None and task.cancelling():
        task.uncancel()
        task.cancel()
