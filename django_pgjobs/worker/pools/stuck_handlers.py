"""Abandon handlers that can be neither interrupted nor killed.

A handler is stuck when it keeps running after its timeout and grace period, or blocks the event
loop. Its attempt is recorded as timed out, the pool replaces its thread or task, and its code is
*halted*: the worker keeps raising an exception in it (run/stopping/halts.py). The thread pools and
the async pool are the ones that need this. A process pool kills its child instead.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from time import monotonic, sleep
from typing import Final, Protocol

from ...definitions.pools import THREADS
from ...exceptions import JobTimeout
from ...handler.timeouts import has_timed_out
from ..attempts import Attempt
from ..capacity import SPARE
from ..run.outcomes.end_attempt import end_from_outside
from ..run.outcomes.failures import ending_with_stack
from ..run.outcomes.reporting import log
from ..run.stopping.deadlines import explain_timeout
from ..run.stopping.halts import halt
from ..run.stopping.interrupts import CLEANUP_WITHIN
from ..run.stopping.leftovers import cancel_tasks, ending_leftovers_after
from ..run.stopping.starters import fence
from ..watchdog import run_in_thread

#: Seconds that a halted handler gets to return before it counts as stuck.
_RETURN_WITHIN: Final = CLEANUP_WITHIN + 1.0

#: Seconds between checks of an overdue attempt whose handler has returned.
_RECHECK_EVERY: Final = 0.1


class Unkillable(Protocol):
    """A pool whose handlers cannot be killed."""

    size: int

    @property
    def stuck(self) -> int:
        """The number of abandoned handlers that are still running."""

    def abandon(self, attempt: Attempt) -> str | None:
        """Free the attempt's slot. Return its stack, or None if it has already finished."""


@dataclass(frozen=True, slots=True)
class StuckHandlers:
    """Ends the attempts of stuck handlers, and reports a pool that is no longer usable.

    Attributes:
        on_stuck_threads: Called when more than half of a pool is stuck.
        on_stuck_loop: Called when the event loop itself is stuck.
    """

    pools: Mapping[str, Unkillable]
    on_stuck_threads: Callable[[], None]
    on_stuck_loop: Callable[[], None]

    def abandon_overdue(self, attempt: Attempt) -> None:
        """Abandon an attempt whose grace period is over.

        If its handler has returned, and the worker is still ending the subprocesses and queries
        that it has left, wait for that first. The attempt then usually ends by itself.
        """
        while monotonic() < attempt.not_abandoned_before:
            sleep(_RECHECK_EVERY)
            if attempt.has_ended:
                return
        self.abandon(attempt)

    def abandon(self, attempt: Attempt, reason: str = "kept running after its timeout") -> None:
        """End an attempt as timed out, unless its handler has finished in the meantime."""
        pool = self.pools[attempt.pool]
        job = attempt.job
        stack = pool.abandon(attempt)
        if stack is None:
            return
        error = JobTimeout(
            f"The handler {reason} and was abandoned. The traceback shows where it was. It is "
            "halted there, but a call that is blocked in C code may still be running."
        )
        if has_timed_out(attempt.handler_context):
            explain_timeout(error, attempt.definition)
        attempt.handler_context._is_cut_short = True
        # Give the attempt its outcome, refuse its further queries and programs, and halt its code.
        # After the block, the programs and queries that it has already started are ended.
        with ending_leftovers_after(attempt.handler_context):
            end_from_outside(
                attempt.chunk_members,
                lambda member: ending_with_stack(member, error, stack),
                error,
                is_running=True,
            )
            fence(attempt.handler_context, with_tasks=False)
            halt(attempt.handler_context)
        run_in_thread(self._report_if_mostly_stuck, pool)
        # Last, because the handler may hold one of logging's locks.
        message = "handler abandoned because it %s: id=%s name=%s stuck=%s"
        log(logging.ERROR, message, reason, job.id, job.job_name, pool.stuck)

    def halt_stopped(self, attempt: Attempt) -> None:
        """Halt a handler that was force stopped a grace period ago. May block briefly."""
        if (pool := self.pools.get(attempt.pool)) is not None:
            halt(attempt.handler_context)
            # It may be waiting for a coroutine that it has started since.
            cancel_tasks(attempt.handler_context)
            self._report_if_mostly_stuck(pool)

    def _report_if_mostly_stuck(self, pool: Unkillable) -> None:
        """Report a pool if more than half of it stays stuck."""
        deadline = monotonic() + _RETURN_WITHIN
        # The spare pool is tiny. Use the main pool's size, so that one stuck spare thread is no
        # more reason to restart than any other stuck thread.
        size = self.pools[THREADS].size if pool is self.pools.get(SPARE) else pool.size
        while pool.stuck > size // 2:
            if monotonic() > deadline:
                self.on_stuck_threads()
                return
            sleep(0.01)

    def note_stuck_loop(self, attempt: Attempt | None) -> None:
        """Report an event loop that has died or stays blocked, by ``attempt`` if that is known."""
        if attempt is not None:
            reason = "blocked the event loop for a full lease duration"
            run_in_thread(self.abandon, attempt, reason, within=5.0)
        self.on_stuck_loop()
