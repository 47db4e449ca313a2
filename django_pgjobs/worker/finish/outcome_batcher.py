"""Outcome batching: under a backlog, successes wait briefly so that more share a statement.

An outcome waits only while nothing waits for it: neither the next claim nor another job.
"""

from __future__ import annotations

import threading
from time import monotonic
from typing import Final

from ...store.finish import AttemptOutcome, Success
from ..attempts import Attempt, AttemptsInFlight

#: The most seconds that an outcome waits. A crash meanwhile runs its finished job again.
MAX_WAIT: Final = 0.02

#: This many outcomes don't wait for more, because they already share most of a statement's cost.
ENOUGH: Final = 25

#: Seconds without batching after a *handoff*, in which one job's outcome has unblocked another
#: job. Only the write of an outcome shows that it has dependents, so one handoff predicts the
#: next.
PAUSE_AFTER_HANDOFF: Final = 1.0


class OutcomeBatcher:
    """Decides when the finisher takes the queued outcomes."""

    def __init__(self, in_flight: AttemptsInFlight) -> None:
        self._in_flight = in_flight
        self._due = threading.Event()
        self._paused_until = 0.0

    def note_outcome(self, attempt: Attempt, outcome: AttemptOutcome, *, queued: int) -> None:
        """End the wait, unless this outcome can wait. Thread-safe.

        ``queued`` is the number of waiting outcomes, including this one.
        """
        if not self._due.is_set() and not self._can_wait(attempt, outcome, queued):
            self.hurry()

    def note_handoff(self) -> None:
        """Note that recorded outcomes have unblocked jobs."""
        self._paused_until = monotonic() + PAUSE_AFTER_HANDOFF

    def hurry(self) -> None:
        """End the current wait, or the next one. Thread-safe."""
        self._due.set()

    def wait(self) -> None:
        """Wait until the queued outcomes are due. The caller must then take them."""
        if monotonic() >= self._paused_until:
            self._due.wait(MAX_WAIT)
        self._due.clear()

    def _can_wait(self, attempt: Attempt, outcome: AttemptOutcome, queued: int) -> bool:
        """Return whether delaying this outcome would delay no other job and no claim."""
        job = attempt.job
        # Another job may be waiting for this one's permit, its turn in a group, its tenant's cap,
        # or its position ahead of the prefetched jobs.
        if job.gates or job.is_capped or attempt.is_express:
            return False
        # A crash would make a job that must not run twice dead, although it has succeeded.
        if not isinstance(outcome, Success) or attempt.runs_once:
            return False
        return queued < ENOUGH and queued <= self._in_flight.count_outcomes_to_hold(attempt.pool)
