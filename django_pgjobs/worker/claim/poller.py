"""Find work that a claim cannot see: waiting jobs that are due, and undeclared queues.

To *stage* a waiting job is to make it pending once it is due. A *poll* is a cheap query for the
queues that have pending jobs. A worker without ``--queues`` also *discovers* queues: it starts to
serve any that has jobs, even if no job definition names it.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from math import inf
from time import monotonic
from typing import Final

from ...store.claim.claiming import (
    LimitedJobs,
    count_limited_jobs,
    find_work_left,
    list_queues,
    poll_queues,
    stage_jobs,
)
from ..stages.interface import ExcludedQueues
from .context import ClaimContext

#: Seconds between searches for undeclared queues.
DISCOVER_EVERY: Final = 5.0

#: Seconds between staging runs of a busy worker.
STAGE_EVERY: Final = 0.1

_MAX_STAGED: Final = 1_000

#: The most queues that a poll reads. Other workers may serve thousands.
_MAX_POLLED: Final = 20


@dataclass(slots=True)
class Poller:
    """Stages due jobs, polls, and discovers queues, except the ``excluded`` ones."""

    context: ClaimContext
    discovers_queues: bool
    excluded: ExcludedQueues | None = None
    discover_at: float = 0.0
    _stage_at: float = 0.0
    _next_job_at: float = inf

    def stage(self, now: datetime | None) -> bool:
        """Make the jobs that are due by ``now`` pending. Return whether there were any."""
        result = stage_jobs(self.context.session.connection, limit=_MAX_STAGED, now=now)
        self.note_next_job(result.next_due)
        longest = self.context.stretch_for_latency(STAGE_EVERY)
        self._stage_at = monotonic() + max(STAGE_EVERY, min(longest, self.due_in()))
        return result.staged > 0

    def poll(self) -> bool:
        """Return whether there may be jobs to claim or to stage, and note the refilled queues."""
        connection = self.context.session.connection
        order = self.context.order
        queues, unpaused, next_due = poll_queues(connection, limit=_MAX_POLLED)
        if len(queues) >= _MAX_POLLED:
            return True
        self.note_next_job(next_due)
        if self.discovers_queues:
            self._discover(queues)
        for queue in unpaused:
            order.note_refilled(queue)
        return self.due_in() == 0 or not order.served.isdisjoint(unpaused)

    def list_pending(self) -> list[str]:
        """Return the worker's unpaused queues that have pending jobs, including new ones."""
        queues, unpaused, _ = poll_queues(self.context.session.connection, limit=None)
        if self.discovers_queues and self._discover(queues):
            self.context.in_flight.wake_claimer()
        return sorted(self.context.order.served.intersection(unpaused))

    def note_next_job(self, due_in: timedelta | None) -> None:
        """Set the timer for the first waiting job."""
        self._next_job_at = inf if due_in is None else monotonic() + due_in.total_seconds()

    def stage_if_due(self, now: datetime | None) -> bool:
        """Call ``stage``, at most once in ``STAGE_EVERY`` seconds."""
        return monotonic() >= self._stage_at and self.stage(now)

    def due_in(self) -> float:
        """Return the seconds until the next waiting job is due."""
        return max(0.0, self._next_job_at - monotonic())

    def discover_if_due(self, *, force: bool) -> bool:
        """Start serving undeclared queues that have jobs. Return whether any are new."""
        if not (self.discovers_queues and (force or monotonic() >= self.discover_at)):
            return False
        return self._discover(list_queues(self.context.session.connection))

    def _discover(self, queues: list[str]) -> bool:
        """Serve these queues unless they are excluded. Return whether any of them is new."""
        order = self.context.order
        if self.excluded:
            new_queues = self.excluded.drop_excluded(
                self.context.session.connection, set(queues) - order.served
            )
            queues = [*order.served.intersection(queues), *new_queues]
        has_new = not order.served.issuperset(queues)
        order.add(queues)
        order.forget_unused(
            lambda: {attempt.job.queue_name for attempt in self.context.in_flight.all()}
        )
        self.discover_at = monotonic() + DISCOVER_EVERY
        return has_new

    def has_work_left(self) -> bool:
        """Return whether a job could run now even though no claim has found it."""
        return find_work_left(self.context.session.connection, self._own_queues())

    def count_limited(self) -> list[LimitedJobs]:
        """Return the jobs of the worker's queues that are blocked at limits."""
        return count_limited_jobs(self.context.session.connection, self._own_queues())

    def _own_queues(self) -> list[str] | None:
        """Return the queues that the worker serves, or None if it serves all."""
        return None if self.discovers_queues and not self.excluded else self.context.order.names
