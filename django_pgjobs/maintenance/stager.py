"""Make due jobs pending and wake workers for pending ones, and expire those that came too late."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

import psycopg

from .. import signals
from ..store.claim import list_queues, stage_jobs, wake_idle_workers
from ..store.execute import JobId
from ..store.maintenance.upkeep import expire_jobs
from .service import Report

#: Idle workers to wake for each queue with pending jobs. More than one, because a worker that has
#: just died still counts as idle; no more, because a worker that takes all it can wakes the next.
_WOKEN: Final = 3

_QUEUES_AT_MOST: Final = 1_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Stager:
    """Stages due jobs, and wakes idle workers wherever jobs are pending.

    So an idle worker sees every job that can be claimed within about a second, whatever made it
    so, and whether or not anybody was notified then. See docs/explanation/wake-ups.md.

    Args:
        listen: wake idle workers.
        interval: between two runs.
    """

    listen: bool = True
    interval: timedelta = timedelta(seconds=1)
    name: str = "stager"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Stage one batch, and wake workers for what is pending now."""
        staged = stage_jobs(connection, limit=batch_size)
        if self.listen and (queues := list_queues(connection, limit=_QUEUES_AT_MOST)):
            wake_idle_workers(connection, queues, count=_WOKEN)
        return Report(
            notes={"staged": staged.staged} if staged.staged else None,
            is_full=staged.staged >= batch_size,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Expirer:
    """Cancels jobs that have not started by their ``expires_at``."""

    interval: timedelta = timedelta(seconds=10)
    name: str = "expirer"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Expire one batch."""
        expired = expire_jobs(connection, limit=batch_size)
        self.report(expired)
        return Report(touched=expired, is_full=len(expired) >= batch_size)

    @classmethod
    def report(cls, expired: Sequence[JobId]) -> None:
        """Send the signal about jobs that have expired."""
        if expired:
            signals.jobs_cancelled.send_robust(cls, job_ids=expired, reason="expired")
