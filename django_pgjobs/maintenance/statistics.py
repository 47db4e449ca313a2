"""Statistics: sample pending counts, merge histograms, and delete old per-minute counts."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

import psycopg

from ..store.monitoring.queues import read_queues
from ..store.monitoring.statistics import (
    PERIODS_KEPT,
    merge_job_periods,
    merge_statistics,
    prune_job_periods,
    prune_minutes,
    record_pending,
)
from .service import Report

#: Long enough to compare with the same hour of the previous day.
KEPT: Final = timedelta(hours=25)

#: Counting a queue's pending jobs stops here. The growth of a longer queue is unknown.
_MAX_PENDING: Final = 10_000

#: Must far exceed the number of buckets of all jobs, or merging would not reduce the row count.
_MAX_MERGED: Final = 100_000


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingSampler:
    """Records the number of pending jobs in each queue, so that charts can show the inflow.

    It runs twice a minute so that no minute is missed. A worker counts as unresponsive after
    ``unresponsive_after`` without a heartbeat.
    """

    unresponsive_after: timedelta
    interval: timedelta = timedelta(seconds=25)
    name: str = "pending"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Sample every queue."""
        queues = read_queues(
            connection, limit=_MAX_PENDING, unresponsive_after=self.unresponsive_after
        )
        pending = {
            queue.queue_name: queue.pending if queue.pending < _MAX_PENDING else None
            for queue in queues
        }
        record_pending(connection, pending)
        return Report()


@dataclass(frozen=True, slots=True, kw_only=True)
class StatisticsKeeper:
    """Merges the rows that workers append into one per bucket, to keep the table small."""

    interval: timedelta = timedelta(minutes=5)
    name: str = "statistics"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Merge everything that can be merged."""
        merge_statistics(connection, limit=_MAX_MERGED)
        return Report()


@dataclass(frozen=True, slots=True, kw_only=True)
class MinutePruner:
    """Deletes the counts that are too old for any chart, and merges old counts per job name."""

    interval: timedelta = timedelta(minutes=10)
    name: str = "minutes"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Process one batch of each."""
        minutes = prune_minutes(connection, kept=KEPT, limit=batch_size)
        periods = prune_job_periods(connection, kept=PERIODS_KEPT, limit=batch_size)
        merged = merge_job_periods(connection, after=KEPT, limit=batch_size)
        return Report(is_full=max(minutes, periods, merged) >= batch_size)
