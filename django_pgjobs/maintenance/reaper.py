"""Reaper: end attempts whose lease has expired, and requeue the jobs of dead workers."""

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

#: The fraction of a lease by which a run may be late, or the two clocks may disagree. Beyond that,
#: the reaper assumes that it was suspended or that a clock has jumped.
_TOLERANCE: Final = 0.5


@dataclass(slots=True, kw_only=True)
class Reaper:
    """Ends attempts whose lease has expired.

    An expired lease only proves that a worker is dead if the worker was able to renew it. That is
    in doubt after a server restart, a clock jump, or a suspension or error of the reaper itself.
    Every running attempt then gets a grace period of one lease before anything is reaped.
    Otherwise, a server restart would run every job in flight twice.

    See sql/maintain/reap_leases.sql for ``backoff_base``, ``backoff_cap`` and ``has_shards``.
    """

    lease: timedelta
    interval: timedelta
    backoff_base: timedelta
    backoff_cap: timedelta
    has_shards: bool = False
    name: str = "reaper"
    _last: tuple[datetime, float] | None = field(default=None, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Reap one batch, or grant a grace period instead."""
        last, self._last = self._last, None
        clock = read_clock(connection)
        started = monotonic()
        if last is None:
            is_trusted = clock.uptime > self.lease
        else:
            is_trusted = not _has_gap(last, (clock.now, started), self.lease, self.interval)
        if not is_trusted:
            extended = grant_grace(connection, grace=self.lease)
            self._last = (clock.now, started)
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
        # Set only now: a run has to succeed to show that there was no outage.
        self._last = (clock.now, started)
        _count(connection, reaped)
        return Report(
            touched=[attempt.id for attempt in reaped], is_full=len(reaped) >= batch_size
        )


def _count(connection: psycopg.Connection[Any], reaped: Sequence[ReapedAttempt]) -> None:
    """Add the lost attempts, and the jobs that are now dead, to the statistics and charts."""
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
    """Return whether leases may have expired even though their workers are alive.

    ``last`` and ``this`` are the server's clock and the local monotonic clock at the two runs.
    """
    by_server = (this[0] - last[0]).total_seconds()
    by_process = this[1] - last[1]
    tolerance = lease.total_seconds() * _TOLERANCE
    was_suspended = by_process > interval.total_seconds() + tolerance
    has_stepped = abs(by_server - by_process) > tolerance
    return was_suspended or has_stepped
