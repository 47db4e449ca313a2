"""Tell whether two database aliases reach the same tables, directly or through a standby."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache

import psycopg
from django.db import connections

from .connections.sessions import SessionOptions, connect
from .execute import Executor, fetch_row
from .outages import is_unavailable


@dataclass(frozen=True, slots=True)
class Location:
    """Where a session is: its tables, its server and its role."""

    cluster_id: int
    database: str
    schemas: str
    is_standby: bool
    started_at: str
    role: str

    def shares_tables_with(self, other: Location) -> bool:
        """Return whether both sessions see the same tables, apart from replication lag."""
        tables = (self.cluster_id, self.database, self.schemas)
        if tables != (other.cluster_id, other.database, other.schemas):
            return False
        # Two servers that both accept writes are clones, whose data has diverged.
        return self.is_standby or other.is_standby or self.started_at == other.started_at


def locate_session(connection: Executor) -> Location:
    """Return where a session is."""
    return fetch_row(connection, "observe/locate_session", {}, Location)


def locate_alias(alias: str) -> Location | None:
    """Return where an alias leads, or None if its server doesn't answer as PostgreSQL does.

    This uses its own connection, so it can't disturb a transaction, and works in an event loop.

    Raises:
        django.db.OperationalError: the server can't be reached.
    """
    wrapper = connections[alias]
    if wrapper.vendor != "postgresql":
        return None
    with wrapper.wrap_database_errors:
        try:
            with connect(alias, "pgjobs inquiry", SessionOptions(keeps_state=False)) as connection:
                return locate_session(connection)
        except psycopg.Error as error:
            if is_unavailable(error):
                raise
            return None


def is_replica(alias: str, primary: str) -> bool:
    """Return whether ``alias`` is a replica of ``primary``, by the settings or else the servers.

    Raises:
        django.db.OperationalError: the servers have to be asked, and one can't be reached.
    """
    database = connections[alias].settings_dict
    if database.get("TEST", {}).get("MIRROR") == primary:
        return True
    primary_database = connections[primary].settings_dict
    if {connections[alias].vendor, connections[primary].vendor} != {"postgresql"}:
        return False
    addresses = [
        str(settings[key])
        for settings in (database, primary_database)
        for key in ("HOST", "PORT", "NAME")
    ]
    return _ask_servers(alias, primary, *addresses)


@lru_cache(maxsize=1024)
def _ask_servers(alias: str, primary: str, *_addresses: str) -> bool:
    """Compare two aliases. The answer is cached until one of them gets another address."""
    here = locate_alias(alias)
    there = here and locate_alias(primary)
    if not (here and there and here.shares_tables_with(there)):
        return False
    # A reader endpoint leads to the primary while no standby is up. But another role on the
    # primary is a choice of privileges, such as row-level security, and its reads are never stale.
    return here.is_standby or here.role == there.role
