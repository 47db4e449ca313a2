"""Count the pending jobs and the backlog of each quota, for producers to check against."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from time import monotonic
from typing import Any, Final

import psycopg

from ..store.quotas import count_backlogs, count_pending_jobs, prune_counts
from .service import Report

#: Maximum number of quotas in one step.
_MAX_QUOTAS: Final = 200

#: Counting backlogs reads all unfinished jobs, so the time between counts is this multiple of a
#: count's duration. It is capped (in seconds) so that producers still trust the last count.
_PAUSE_FACTOR: Final = 10
_LONGEST_PAUSE: Final = 30.0


@dataclass(frozen=True, slots=True, kw_only=True)
class QuotaKeeper:
    """Counts the pending jobs of each quota, and deletes expired enqueue counts."""

    interval: timedelta = timedelta(seconds=1)
    name: str = "quotas"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Refresh the quotas whose counts are oldest."""
        counted = count_pending_jobs(connection, limit=_MAX_QUOTAS)
        pruned = prune_counts(connection, limit=batch_size)
        return Report(is_full=len(counted) >= _MAX_QUOTAS or pruned >= batch_size)


@dataclass(slots=True, kw_only=True)
class BacklogCounter:
    """Counts the backlog of each quota, and does so less often when counting is slow."""

    interval: timedelta = timedelta(seconds=1)
    name: str = "backlogs"
    _due_at: float = field(default=0.0, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Count the backlogs of all quotas, if a count is due."""
        started = monotonic()
        if started >= self._due_at:
            count_backlogs(connection)
            self._due_at = started + min(_PAUSE_FACTOR * (monotonic() - started), _LONGEST_PAUSE)
        return Report()
