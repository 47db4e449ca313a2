"""Reaper: end attempts whose lease has expired, and requeue the jobs of dead workers.

A *run* is one call of ``Reaper.run_once``. A *grace period* is extra time that the reaper adds to
all leases after an outage, so that workers that are alive can renew them.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from time import monotonic
from typing import Any, Final, NamedTuple

import psycopg
from psycopg import errors

from .. import signals
from ..conf.releases import release_or_checksum
from ..definitions.privacy.removal import clean_arguments_of
from ..states import JobStatus
from ..store.maintenance.upkeep import (
    ReapedAttempt,
    ServerClock,
    grant_grace,
    list_expiring_leases,
    read_clock,
    read_reaper_run,
    reap_leases,
    record_reaper_run,
)
from ..store.monitoring.statistics import (
    DEAD,
    LOST,
    MinuteCount,
    Statistic,
    add_statistics,
    count_minute,
)
from ..store.run.handlers import complete_committed_jobs
from .service import Report

logger = logging.getLogger("django_pgjobs.maintenance")

#: The longest gap between two runs that doesn't count as an outage, as a fraction of a lease. A
#: worker renews at least every third of a lease, so its leases survive such a gap, and it renews
#: them within that time.
_TOLERANCE: Final = 0.5


class _RunClocks(NamedTuple):
    """When a run took place, on the server's clock and on this process's monotonic clock."""

    on_server: datetime
    in_process: float


@dataclass(slots=True, kw_only=True)
class Reaper:
    """Ends attempts whose lease has expired.

    An expired lease only proves that a worker is dead if the worker was able to renew it. That is
    in doubt after a server restart, an outage or a clock jump. Each leaves a gap between two runs
    on the server's clock. The time of the last run is stored, so any process sees the gap.

    Every running attempt then gets a grace period of one lease before anything is reaped. A reaper
    without an earlier run grants half a lease. Most likely the previous leader has died then, and
    that must not delay the recovery of the jobs that died with it.

    See the statement reap_leases for ``backoff_base``, ``backoff_cap`` and ``has_shards``.
    """

    lease: timedelta
    interval: timedelta
    backoff_base: timedelta
    backoff_cap: timedelta
    has_shards: bool = False
    name: str = "reaper"
    #: None unless the last run has succeeded.
    _last_run: _RunClocks | None = field(default=None, init=False)
    _last_connection: psycopg.Connection[Any] | None = field(default=None, init=False)
    #: When the grace period ends, if it covers leases that had already expired. A process that
    #: runs maintenance only once waits until then, so that it recovers their jobs.
    _single_run_waits_until: datetime | None = field(default=None, init=False)
    #: When the grace period ends, if a locked row kept an expired lease from being extended.
    #: Nothing is reaped until then, because that lease still looks expired.
    _no_reaping_until: datetime | None = field(default=None, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Reap one batch, or grant a grace period instead."""
        is_first_or_after_failure = self._last_run is None
        has_run_before = self._last_connection is not None
        grace = self.lease if has_run_before else self.lease * _TOLERANCE
        # A new connection means that there was an outage, even if no run fell into it.
        last = self._last_run if connection is self._last_connection else None
        self._last_run = None
        self._last_connection = connection
        # First complete the jobs whose handlers have already committed, so that none is reaped.
        complete_committed_jobs(connection, limit=batch_size, clean=clean_arguments_of)
        # Every statement gets this time, in case the clock jumps between two of them.
        clock = read_clock(connection)
        current = _RunClocks(on_server=clock.now, in_process=monotonic())
        report = Report()
        # After a restart of the server or a gap between runs, grant a grace period. Else reap.
        if is_first_or_after_failure and self._has_restarted(clock):
            report = self._start_grace(connection, clock, self.lease)
        elif not self._follows_without_gap(connection, last, current):
            report = self._start_grace(connection, clock, grace)
        elif not _is_grace_open(connection, self._no_reaping_until, clock.now):
            self._no_reaping_until = None
            report = self._reap(connection, clock.now, batch_size)
        if self._no_reaping_until is None:
            with suppress(errors.LockNotAvailable):
                record_reaper_run(connection, at=clock.now)
        # Set only now: a run has to succeed to show that there was no outage.
        self._last_run = current
        is_waiting = _is_grace_open(connection, self._single_run_waits_until, clock.now)
        # A sleep beyond the tolerance would look like an outage, and delay the next recovery.
        return replace(report, is_waiting=is_waiting, max_sleep=self.lease.total_seconds() / 3)

    def _has_restarted(self, clock: ServerClock) -> bool:
        """Return whether the database server has started within the last lease duration."""
        # The uptime is negative if the clock was set back.
        return timedelta(0) <= clock.uptime <= self.lease

    def _follows_without_gap(
        self,
        connection: psycopg.Connection[Any],
        last: _RunClocks | None,
        current: _RunClocks,
    ) -> bool:
        """Return whether this run follows one of this reaper, or of another, without a gap."""
        if last is not None and not _has_gap(last, current, self.lease, self.interval):
            return True
        stored = read_reaper_run(connection)
        return stored is not None and abs(current.on_server - stored) <= self.lease * _TOLERANCE

    def _start_grace(
        self, connection: psycopg.Connection[Any], clock: ServerClock, grace: timedelta
    ) -> Report:
        """Extend all running leases to at least ``grace``, and note whether to wait for that."""
        until = clock.now + grace
        expired = list_expiring_leases(connection, by=clock.now)
        # After a restart, wait only for the leases that expired before it. A database that scales
        # to zero has just started on every run, and a process that runs maintenance only once must
        # still wait for those leases, or their jobs would never recover.
        overdue = expired
        if expired and self._has_restarted(clock):
            overdue = list_expiring_leases(connection, by=clock.now - clock.uptime)
        # Keep waiting if an earlier grace period is still open. It has extended the expired
        # leases, so they are no longer listed.
        is_waiting = _is_grace_open(connection, self._single_run_waits_until, clock.now)
        extended = grant_grace(connection, grace=grace, now=clock.now)
        self._single_run_waits_until = until if overdue or is_waiting else None
        self._no_reaping_until = until if set(expired) - set(extended) else None
        return Report(notes={"grace": len(extended)} if extended else {})

    def _reap(self, connection: psycopg.Connection[Any], now: datetime, batch_size: int) -> Report:
        """End a batch of attempts whose lease has expired, and report each as lost."""
        reaped = reap_leases(
            connection,
            limit=batch_size,
            backoff_base=self.backoff_base,
            backoff_cap=self.backoff_cap,
            has_shards=self.has_shards,
            silence=self.lease * _TOLERANCE,
            now=now,
        )
        for attempt in reaped:
            _log_loss(attempt)
            signals.attempt_lost.send_robust(type(self), attempt=attempt)
        count_endings(connection, reaped, lost=reaped)
        return Report(
            touched=[attempt.id for attempt in reaped], is_full=len(reaped) >= batch_size
        )


def _log_loss(attempt: ReapedAttempt) -> None:
    # Skip a job that is now dead: a receiver of attempt_lost logs that as an error.
    if attempt.status != JobStatus.DEAD:
        logger.warning(
            "attempt lost: its lease expired. id=%s name=%s attempt=%s queue=%s worker=%s",
            attempt.id,
            attempt.job_name,
            attempt.attempt,
            attempt.queue_name,
            attempt.worker_id,
            extra={"job_id": attempt.id, "job_name": attempt.job_name},
        )


def _is_grace_open(
    connection: psycopg.Connection[Any], until: datetime | None, now: datetime
) -> bool:
    """Return whether a grace period is not over, and some lease has yet to be renewed in it."""
    if until is None or now > until:
        return False
    return bool(list_expiring_leases(connection, by=until))


def count_endings(
    connection: psycopg.Connection[Any],
    reaped: Sequence[ReapedAttempt],
    *,
    lost: Sequence[ReapedAttempt] = (),
) -> None:
    """Add the lost attempts, and the jobs that are now dead, to the statistics and charts."""
    counts = Counter((LOST, attempt.queue_name, attempt.job_name) for attempt in lost)
    counts.update(
        (DEAD, attempt.queue_name, attempt.job_name)
        for attempt in reaped
        if attempt.status == JobStatus.DEAD
    )
    if counts:
        # These are plain counts, so they have no histogram bucket and no sum of durations.
        statistics = [Statistic(*key, 0.0, count, 0) for key, count in counts.items()]
        add_statistics(connection, statistics, release=release_or_checksum())
    ends = Counter((attempt.queue_name, attempt.status) for attempt in reaped)
    minutes = [
        MinuteCount(
            queue,
            failed=ends[queue, JobStatus.FAILED] + ends[queue, JobStatus.PENDING],
            dead=ends[queue, JobStatus.DEAD],
        )
        for queue in sorted({queue for queue, _status in ends})
    ]
    if minutes:
        count_minute(connection, minutes)


def _has_gap(
    last: tuple[datetime, float],
    current: tuple[datetime, float],
    lease: timedelta,
    interval: timedelta,
) -> bool:
    """Return whether leases may have expired even though their workers are alive.

    ``last`` and ``current`` are the server's clock and the local monotonic clock at the two runs.
    """
    last_on_server, last_in_process = last
    now_on_server, now_in_process = current
    by_server = (now_on_server - last_on_server).total_seconds()
    by_process = now_in_process - last_in_process
    tolerance = lease.total_seconds() * _TOLERANCE
    was_suspended = by_process > interval.total_seconds() + tolerance
    has_clock_jumped = abs(by_server - by_process) > tolerance
    return was_suspended or has_clock_jumped
