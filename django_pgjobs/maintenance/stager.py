"""Make due jobs pending, wake workers for pending jobs, and cancel jobs that have expired."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final

import psycopg

from .. import signals
from ..store.claim.claiming import list_queues, stage_jobs, wake_idle_workers
from ..store.finish.expiry import expire_retries
from ..store.maintenance.expired_events import list_expired_events
from ..store.maintenance.upkeep import expire_jobs
from .reaper import count_endings
from .service import Report

#: How many idle workers to wake per queue with pending jobs. One is too few, because a worker that
#: has just died still looks idle. A few suffice, because a worker that fills up wakes the next.
_WORKERS_TO_WAKE: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Stager:
    """Makes due jobs pending and, with ``listen``, wakes idle workers for queues with such jobs.

    An idle worker therefore sees every claimable job within about a second, however it became
    claimable and whether or not a notification was sent. See docs/internals/claiming.md.
    """

    listen: bool = True
    interval: timedelta = timedelta(seconds=1)
    name: str = "stager"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Stage one batch, then wake workers for all queues with pending jobs."""
        staged = stage_jobs(connection, limit=batch_size)
        if self.listen and (queues := list_queues(connection)):
            wake_idle_workers(connection, queues, count=_WORKERS_TO_WAKE)
        return Report(
            notes={"staged": staged.staged} if staged.staged else None,
            is_full=staged.staged >= batch_size,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Expirer:
    """Cancels jobs that have not started, or been retried, by their ``expires_at``."""

    interval: timedelta = timedelta(seconds=10)
    name: str = "expirer"
    now: datetime | None = None

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Expire one batch."""
        expired = expire_jobs(connection, limit=batch_size, now=self.now)
        expired += expire_retries(connection, limit=batch_size)
        if expired:
            signals.jobs_cancelled.send_robust(type(self), job_ids=expired, reason="expired")
        # Outbox events that were not delivered in time become dead instead of cancelled.
        if dead := expire_retries(connection, limit=batch_size, events=True):
            events = list_expired_events(connection, dead)
            # No worker reports these deaths, so use the signal for those that the reaper finds.
            for event in events:
                signals.attempt_lost.send_robust(type(self), attempt=event)
            count_endings(connection, events)
        ended = expired + dead
        return Report(touched=ended, is_full=len(ended) >= batch_size)
