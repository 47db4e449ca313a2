"""Statistics: note what is pending, merge histograms, and remove old minutes."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

import psycopg

from ..store.monitoring.minutes import note_pending, prune_minutes
from ..store.monitoring.queues import read_queues
from ..store.monitoring.statistics import merge_statistics
from .service import Report

#: The same hour of the day before can still be compared.
KEPT: Final = timedelta(hours=25)

#: Pending jobs of a queue are counted no further. Where there are more, their growth is not known.
_PENDING_AT_MOST: Final = 10_000

#: Far more than the buckets of all jobs of a site: else merging would not make rows fewer.
_MERGED_AT_MOST: Final = 100_000


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingSampler:
    """Notes how many jobs of each queue are pending, so that charts show what comes in.

    Twice a minute, so that no minute is left out.

    Args:
        silent_after: a worker without a heartbeat for so long does not count.
    """

    silent_after: timedelta
    interval: timedelta = timedelta(seconds=25)
    name: str = "pending"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Look at every queue once."""
        queues = read_queues(connection, limit=_PENDING_AT_MOST, silent_after=self.silent_after)
        pending = {
            queue.queue_name: queue.pending if queue.pending < _PENDING_AT_MOST else None
            for queue in queues
        }
        note_pending(connection, pending)
        return Report()


@dataclass(frozen=True, slots=True, kw_only=True)
class StatisticsKeeper:
    """Merges what workers append, so that the statistics stay as small as what they say."""

    interval: timedelta = timedelta(minutes=5)
    name: str = "statistics"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Merge everything that can be merged."""
        merge_statistics(connection, limit=_MERGED_AT_MOST)
        return Report()


@dataclass(frozen=True, slots=True, kw_only=True)
class MinutePruner:
    """Removes the counts of minutes that no chart shows."""

    interval: timedelta = timedelta(minutes=10)
    name: str = "minutes"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Remove one batch."""
        removed = prune_minutes(connection, kept=KEPT, limit=batch_size)
        return Report(is_full=removed >= batch_size)
