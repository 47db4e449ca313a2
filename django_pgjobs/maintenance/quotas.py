"""Count the pending jobs and backlogs of quotas, for producers to read."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from time import monotonic
from typing import Any, Final

import psycopg

from ..store.quotas import count_backlogs, count_pending_jobs, prune_counts
from .service import Report

#: Quotas of one step.
_AT_MOST: Final = 200

#: Counting backlogs reads all unfinished jobs. The pause after it is this many times as long, but
#: short enough, in seconds, that producers still trust the count.
_PAUSE_FACTOR: Final = 10
_LONGEST_PAUSE: Final = 30.0


@dataclass(frozen=True, slots=True, kw_only=True)
class QuotaKeeper:
    """Counts the pending jobs of each quota, and forgets enqueues that are older than a minute.

    Args:
        interval: between two runs.
    """

    interval: timedelta = timedelta(seconds=1)
    name: str = "quotas"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Count for some quotas: those whose count is the oldest."""
        counted = count_pending_jobs(connection, limit=_AT_MOST)
        pruned = prune_counts(connection, limit=batch_size)
        return Report(is_full=len(counted) >= _AT_MOST or pruned >= batch_size)


@dataclass(slots=True, kw_only=True)
class BacklogCounter:
    """Counts the backlog of each quota; less often if that takes long.

    Args:
        interval: between two runs.
    """

    interval: timedelta = timedelta(seconds=1)
    name: str = "backlogs"
    _due_at: float = field(default=0.0, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Count for all quotas, if that is due."""
        began = monotonic()
        if began >= self._due_at:
            count_backlogs(connection)
            self._due_at = began + min(_PAUSE_FACTOR * (monotonic() - began), _LONGEST_PAUSE)
        return Report()
