"""Resume queues whose pause has expired."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import psycopg

from ..store.maintenance.upkeep import end_pauses
from .service import Report


@dataclass(frozen=True, slots=True, kw_only=True)
class PauseKeeper:
    """Resumes each paused queue at its ``paused_until`` time."""

    interval: timedelta = timedelta(seconds=1)
    name: str = "pauses"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Resume the queues that are due."""
        return Report(touched=end_pauses(connection))
