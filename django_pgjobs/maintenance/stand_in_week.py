"""The week for which stand-ins keep all history: see stand_in.py.

Only time with a stand-in as the leader counts. So a worker that leads for seconds during each
deploy never completes the week, even beside an older release, which doesn't start it again.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

import psycopg

from ..store.maintenance.stand_in import forget_standing_in, record_standing_in
from .service import MaintenanceService, Report

_WEEK: Final = timedelta(days=7)

#: A leader runs the services that delete history every ten minutes. A longer gap had no stand-in.
_LONGEST_GAP: Final = timedelta(minutes=30)


@dataclass(frozen=True, slots=True, kw_only=True)
class AfterTheWeek:
    """Runs a service that deletes history once the week is over.

    Args:
        service: the service that deletes.
        meanwhile: what runs in its place until then, if anything.
    """

    service: MaintenanceService
    meanwhile: MaintenanceService | None = None

    @property
    def name(self) -> str:
        """The name of the service."""
        return self.service.name

    @property
    def interval(self) -> timedelta:
        """The interval of the service."""
        return self.service.interval

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Count the time since the last run, and run the service that applies."""
        is_over = record_standing_in(connection, longest_gap=_LONGEST_GAP) >= _WEEK
        service = self.service if is_over else self.meanwhile
        return service.run_once(connection, batch_size=batch_size) if service else Report()


@dataclass(frozen=True, slots=True, kw_only=True)
class WeekRestarter:
    """Starts the week again. Only dedicated maintenance runs it."""

    interval: timedelta = timedelta(minutes=10)
    name: str = "stand-in week"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Forget how long stand-ins have led."""
        forget_standing_in(connection)
        return Report()
