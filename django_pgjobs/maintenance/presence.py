"""Remove dead workers from the list of workers."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import psycopg

from ..store.maintenance.upkeep import delete_lost_workers
from .service import Report


@dataclass(frozen=True, slots=True, kw_only=True)
class PresenceKeeper:
    """Deletes the rows of workers that have sent no heartbeat for twice the lease duration.

    By then, the reaper has requeued their jobs.
    """

    lease: timedelta
    interval: timedelta = timedelta(seconds=30)
    name: str = "presence"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Delete the rows of all lost workers."""
        return Report(touched=delete_lost_workers(connection, lost_after=2 * self.lease))
