"""Let tasks wait for their ``rate_limit`` in their queue, without losing their order.

Celery would keep them in memory, where each would take a slot and seem to be running. So the
worker *postpones* a task: it requeues the job with a delay that ends at the task's turn. It
remembers only the task's *position* in a *line*, which is a list in this process's memory, and has
nothing to do with gates.

Any worker may claim a postponed task, so it may never come back to this one. Its position is
therefore dropped once a task that was due later has come back first.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import count
from math import inf
from typing import Final

from django.db import Error

from ...store.claim.claiming import ClaimedJob
from ...store.execute import JobId
from ...store.schedules import list_unfinished_jobs
from ...worker.capacity import MAX_PREFETCH_WAIT
from ..connections import clean_connection

#: The most seconds for which a task is postponed, because the limit may be raised.
_LONGEST_DELAY: Final = 600.0

#: Seconds in which a postponed task becomes pending once it is due. New tasks may arrive first.
_PENDING_WITHIN: Final = 5.0


@dataclass(slots=True, order=True)
class _Position:
    """A task's entry in the line. ``due_at`` is when it should be claimed again."""

    number: int
    job_id: JobId = field(compare=False)
    database: str = field(compare=False)
    due_at: float = field(compare=False)


def _find_finished(database: str, ids: Sequence[JobId]) -> set[JobId]:
    """Return those of the jobs that have finished or been deleted."""
    try:
        with clean_connection(database) as connection:
            return set(ids).difference(list_unfinished_jobs(connection, ids))
    except Error:
        # During an outage, the tasks keep their positions.
        return set()


class RateLimitLine:
    """The tasks of one name that this worker has postponed, in the order of their arrival."""

    def __init__(
        self, find_finished: Callable[[str, Sequence[JobId]], set[JobId]] = _find_finished
    ) -> None:
        self._find_finished = find_finished
        self._positions: list[_Position] = []
        self._by_job: dict[int, _Position] = {}
        self._numbers = count()
        self._newest_id = 0
        #: When a task last arrived that had been claimed before, presumably by another worker.
        self._came_from_other_worker_at = -inf
        #: When a postponed task last failed to come back, presumably claimed by another worker.
        self._went_to_other_worker_at = -inf

    def postponement(
        self, job: ClaimedJob, database: str, *, now: float, wait: float, spacing: float
    ) -> float:
        """Return the seconds until a claimed task's turn, or 0 if Celery may have it now.

        Args:
            wait: Seconds until the limit allows another start.
            spacing: Seconds between two starts.
        """
        may_overtake = self._may_overtake(job, now)
        position = self._by_job.get(job.id) or self._join(job, database, now)
        ahead = self._find_ahead(position, now)
        is_next = ahead is None or may_overtake or self._is_shared_with_other_workers(now)
        # MAX_PREFETCH_WAIT is the seconds that a claimed job may wait in a worker.
        if is_next and wait <= MAX_PREFETCH_WAIT:
            self._remove(position)
            return 0.0
        # Each task gets its own turn, or the whole backlog would be claimed for every start.
        turn = wait if ahead is None else max(wait, ahead.due_at - now) + spacing
        delay = min(turn, _LONGEST_DELAY)
        position.due_at = now + delay
        return delay

    def _is_shared_with_other_workers(self, now: float) -> bool:
        """Return whether other workers take these tasks too, so that there is no order to keep."""
        # That is so if tasks have recently moved in both directions.
        earlier_move_at = min(self._came_from_other_worker_at, self._went_to_other_worker_at)
        return now - earlier_move_at < _LONGEST_DELAY

    def _may_overtake(self, job: ClaimedJob, now: float) -> bool:
        """Return whether a task may start before those that are ahead of it in the line."""
        if position := self._by_job.get(job.id):
            # Only an operator makes a task come back early.
            return now < position.due_at - MAX_PREFETCH_WAIT
        # A task that was claimed before, and is older than our newest, has already waited at
        # another worker. That worker may be running one of this line's tasks in exchange.
        return job.claims > 1 and job.id < self._newest_id

    def _join(self, job: ClaimedJob, database: str, now: float) -> _Position:
        """Add a task that has no position to the end of the line, and return its position."""
        self._drop_finished()
        if job.claims > 1:
            self._came_from_other_worker_at = now
        # Count it as due a little before it became pending. Tasks ahead of it that have only just
        # become due may not be pending yet, and must not lose their positions to it.
        due_at = now - job.waited_ms / 1000 - _PENDING_WITHIN
        position = _Position(next(self._numbers), job.id, database, due_at)
        self._positions.append(position)
        self._by_job[job.id] = position
        self._newest_id = max(self._newest_id, job.id)
        return position

    def _drop_finished(self) -> None:
        """Drop cancelled and purged tasks from the end of the line. They won't come back."""
        while self._positions:
            last = self._positions[-1]
            if not self._find_finished(last.database, [last.job_id]):
                return
            # A whole backlog may have been cancelled with it, so check the others in one query.
            ids = [other.job_id for other in self._positions if other.database == last.database]
            for job_id in {last.job_id, *self._find_finished(last.database, ids)}:
                self._remove(self._by_job[job_id])

    def _find_ahead(self, position: _Position, now: float) -> _Position | None:
        """Return the previous position, after dropping those whose tasks haven't come back."""
        while index := bisect_left(self._positions, position):
            ahead = self._positions[index - 1]
            # The task ahead may still come back if it isn't due yet, or is due after this one.
            # Otherwise it should have been claimed first, so another worker must have it.
            if ahead.due_at > min(position.due_at, now):
                return ahead
            self._remove(ahead)
            self._went_to_other_worker_at = now
        return None

    def _remove(self, position: _Position) -> None:
        del self._positions[bisect_left(self._positions, position)]
        del self._by_job[position.job_id]
