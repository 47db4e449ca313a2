"""Inspect the database once a minute: open transactions, connections, dead rows and so on."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, timedelta
from typing import Any, Final

import psycopg

from ..store.maintenance.database_state import inspect_server, inspect_tables, write_database_state
from ..store.maintenance.partitions import PARTITIONED, list_partitions
from ..store.maintenance.upkeep import read_clock
from .partitions import missing_days
from .service import Report

#: Further partitions than these are not looked for.
_DAYS_AT_MOST: Final = 7


@dataclass(frozen=True, slots=True, kw_only=True)
class Inspector:
    """Writes down the state of the database. The admin and the health check judge it."""

    interval: timedelta = timedelta(minutes=1)
    name: str = "inspector"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Look once."""
        # First and by itself: it names the session whose lock makes the rest fail.
        write_database_state(connection, inspect_server(connection))
        tables = inspect_tables(connection, days_ahead=count_days_ahead(connection))
        write_database_state(connection, tables)
        return Report()


def count_days_ahead(connection: psycopg.Connection[Any]) -> int:
    """Return for how many days from tomorrow on every history table has a partition."""
    now = read_clock(connection).now
    today = now.astimezone(UTC).date()
    missing = [
        day
        for table in PARTITIONED
        for day in missing_days(list_partitions(connection, table=table), now, _DAYS_AT_MOST)
    ]
    return min(((day - today).days - 1 for day in missing), default=_DAYS_AT_MOST)
