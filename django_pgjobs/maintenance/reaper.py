"""Reaper: end attempts whose lease has expired, and return the jobs of dead workers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from time import monotonic
from typing import Any, Final

import psycopg

from .. import signals
from ..states import JobStatus
from ..store.maintenance.upkeep import ReapedAttempt, grant_grace, read_clock, reap_leases
from ..store.monitoring.minutes import MinuteCount, count_minute
from ..store.monitoring.statistics import DEAD, LOST, Statistic, add_statistics
from .service import Report

#: The reaper was suspended, or a clock has stepped, when its own time and the server's differ by
#: more than this part of a lease.
_TOLERANCE: Final = 0.5


@dataclass(slots=True, kw_only=True)
class Reaper:
    """Ends attempts whose lease has expired.

    An expired lease proves that a worker is dead only if the worker could have renewed it. After a
    time in which it perhaps could not (the server was just started, the reaper itself was
    suspended or met an error, a clock stepped) every running lease first gets one lease of grace;
    otherwise a restart of the server would run every job in flight twice.

    Args:
        lease: how long a lease lasts.
        interval: between two runs.
        backoff_base: see sql/maintain/reap_leases.sql.
        backoff_cap: see there.
        has_shards: see there.
    """

    lease: timedelta
    interval: timedelta
    backoff_base: timedelta
    backoff_cap: timedelta
    has_shards: bool = False
    name: str = "reaper"
    _last: tuple[datetime, float] | None = field(default=None, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Reap one batch; or grant grace instead, and reap nothing."""
        last, self._last = self._last, None
        clock = read_clock(connection)
        began = monotonic()
        if last is None:
            is_trusted = clock.uptime > self.lease
        else:
            is_trusted = not _has_gap(last, (clock.now, began), self.lease, self.interval)
        if not is_trusted:
            extended = grant_grace(connection, grace=self.lease)
            self._last = (clock.now, began)
            return Report(notes={"grace": len(extended)})
        reaped = reap_leases(
            connection,
            limit=batch_size,
            backoff_base=self.backoff_base,
            backoff_cap=self.backoff_cap,
            has_shards=self.has_shards,
        )
        for attempt in reaped:
            signals.attempt_lost.send_robust(type(self), attempt=attempt)
        # Only a run that has succeeded shows that there was no outage.
        self._last = (clock.now, began)
        _count(connection, reaped)
        return Report(
            touched=[attempt.id for attempt in reaped], is_full=len(reaped) >= batch_size
        )


def _count(connection: psycopg.Connection[Any], reaped: Sequence[ReapedAttempt]) -> None:
    """Add lost attempts, and jobs that died of it, to the statistics and the charts."""
    counts = Counter((LOST, attempt.queue_name, attempt.job_name) for attempt in reaped)
    counts.update(
        (DEAD, attempt.queue_name, attempt.job_name)
        for attempt in reaped
        if attempt.status == JobStatus.DEAD
    )
    if counts:
        add_statistics(connection, [Statistic(*key, 0.0, n, 0) for key, n in counts.items()])
    ends = Counter((attempt.queue_name, attempt.status) for attempt in reaped)
    minutes = [
        MinuteCount(queue, failed=ends[queue, JobStatus.FAILED], dead=ends[queue, JobStatus.DEAD])
        for queue in sorted({queue for queue, _status in ends})
    ]
    if minutes:
        count_minute(connection, minutes)


def _has_gap(
    last: tuple[datetime, float],
    this: tuple[datetime, float],
    lease: timedelta,
    interval: timedelta,
) -> bool:
    """Return whether leases may have expired although their workers live.

    Args:
        last: the server's clock and this process's monotonic one, at the last run.
        this: both now.
        lease: how long a lease lasts.
        interval: between two runs.
    """
    by_server = (this[0] - last[0]).total_seconds()
    by_process = this[1] - last[1]
    tolerance = lease.total_seconds() * _TOLERANCE
    was_suspended = by_process > interval.total_seconds() + tolerance
    has_stepped = abs(by_server - by_process) > tolerance
    return was_suspended or has_stepped
