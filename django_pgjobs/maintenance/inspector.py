"""Inspect the database once a minute: open transactions, connections, dead rows and so on."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, timedelta
from typing import Any, Final

import psycopg

from ..store.maintenance.database_state import (
    has_tenants,
    inspect_server,
    inspect_tables,
    write_database_state,
)
from ..store.maintenance.partitions import (
    PARTITIONED,
    has_large_default,
    list_covered_periods,
    measure_defaults,
)
from ..store.maintenance.upkeep import read_clock
from .partitions import missing_days
from .service import Report

#: How many days ahead to look for partitions.
_MAX_DAYS: Final = 7


@dataclass(frozen=True, slots=True, kw_only=True)
class Inspector:
    """Records the state of the database, for the admin and the health check to evaluate."""

    interval: timedelta = timedelta(minutes=1)
    name: str = "inspector"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Inspect the server, then the tables."""
        # Write the server's state first and separately. If a lock makes the other queries fail,
        # this state identifies the session that holds it.
        write_database_state(connection, inspect_server(connection))
        tables = inspect_tables(connection, days_ahead=count_days_ahead(connection))
        used = [table for table, size in measure_defaults(connection).items() if size]
        large = [table for table in used if has_large_default(connection, table=table)]
        write_database_state(connection, tables | {"large_defaults": large})
        # Planning this query opens every partition, which is too slow to do on each admin page.
        write_database_state(connection, {"has_tenants": has_tenants(connection)})
        return Report()


def count_days_ahead(connection: psycopg.Connection[Any]) -> int:
    """Return the number of days, starting tomorrow, that have partitions in all history tables."""
    now = read_clock(connection).now
    today = now.astimezone(UTC).date()
    missing = [
        day
        for table in PARTITIONED
        for day in missing_days(list_covered_periods(connection, table=table), now, _MAX_DAYS)
    ]
    if today + timedelta(days=1) not in missing:
        # Tomorrow has its partitions, so maintenance works again after a gap. Ignore today, whose
        # rows it may have left in the DEFAULT partition.
        missing = [day for day in missing if day != today]
    if not missing:
        return _MAX_DAYS
    return (min(missing) - today).days - 1
