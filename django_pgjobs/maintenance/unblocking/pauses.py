"""Resume the queues, job names and tenants whose pause has expired."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any

import psycopg

from ...store.maintenance.upkeep import end_pauses
from ...store.operations.pauses import end_job_pauses, end_tenant_pauses, release_resumed_jobs
from ..service import Report
from .gates import report_unblocked


@dataclass(frozen=True, slots=True, kw_only=True)
class PauseKeeper:
    """Ends each pause at its ``paused_until`` time, and unblocks the jobs of resumed job names.

    That includes the jobs that a worker blocked just as an operator resumed them. With ``listen``,
    it wakes idle workers.
    """

    listen: bool = True
    interval: timedelta = timedelta(seconds=1)
    name: str = "pauses"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """End the pauses that are due, and unblock one batch of jobs."""
        ended = [
            *end_pauses(connection),
            *end_job_pauses(connection),
            *end_tenant_pauses(connection),
        ]
        queues = release_resumed_jobs(connection, limit=batch_size)
        report = report_unblocked(
            connection, Counter(queues), listen=self.listen, is_full=len(queues) >= batch_size
        )
        return replace(report, touched=ended)
