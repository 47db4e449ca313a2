"""Abandon handlers that can be neither interrupted nor killed.

A handler is stuck when it keeps running after its timeout and grace period, or blocks the event
loop. Its attempt is recorded as timed out, and the pool replaces its thread or task.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Protocol

from ...definitions.registry import Registry
from ...store.finish import Ending
from ..attempts import Attempt
from ..run.endings import abandoned
from ..run.leftovers import leftovers_ended
from ..run.reporting import log, report_abandoned
from ..watchdog import run_aside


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
        finish: Submits an ending to the finisher.
        on_stuck: Called when more than half of a pool, or the event loop itself, is stuck.
    """

    registry: Registry
    pools: Mapping[str, Unkillable]
    finish: Callable[[Attempt, Ending], None]
    on_stuck: Callable[[], None]

    def abandon(self, attempt: Attempt, reason: str = "kept running after its timeout") -> None:
        """End an attempt as timed out, unless its handler has finished in the meantime."""
        pool, job = self.pools[attempt.pool], attempt.job
        stack = pool.abandon(attempt)
        if stack is None:
            return
        definition = self.registry.get(job.job_name)
        if (timeout := definition.effective_timeout) is not None:
            attempt.seconds = timeout.total_seconds()
        attempt.running._is_cut_short = True
        endings = [(one, abandoned(definition, one, stack, reason)) for one in attempt.together]
        with leftovers_ended(attempt.running):
            for one, ending in endings:
                self.finish(one, ending)
        self.check(attempt.pool)
        # Last, because the handler may hold one of logging's locks.
        message = "handler abandoned because it %s: id=%s name=%s stuck=%s"
        log(logging.ERROR, message, reason, job.id, job.job_name, pool.stuck)
        for one, ending in endings:
            report_abandoned(one, ending)

    def check(self, name: str) -> None:
        """Report a pool if more than half of it is stuck."""
        pool = self.pools.get(name)
        if pool is not None and pool.stuck > pool.size // 2:
            self.on_stuck()

    def note_stuck_loop(self, attempt: Attempt | None) -> None:
        """Report an event loop that has died or stays blocked, by ``attempt`` if that is known."""
        if attempt is not None:
            reason = "blocked the event loop for a full lease duration"
            run_aside(self.abandon, attempt, reason, within=5.0)
        self.on_stuck()
