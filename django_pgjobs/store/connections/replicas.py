"""Tell whether two database aliases reach the same tables, directly or through a standby."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from math import inf
from time import monotonic
from typing import Final

import psycopg
from django.db import connections

from ..copies.origin import read_cluster_id
from ..execute import Executor, fetch_row
from .outages import is_unavailable
from .sessions import SessionOptions, connect

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds until the servers are asked again about an alias that they couldn't identify.
DOUBT_LASTS: Final = 10.0

#: By two aliases and their addresses: whether the first is a replica, and until when that holds.
_verdicts: Final[dict[tuple[str, ...], tuple[bool, float]]] = {}


@dataclass(frozen=True, slots=True)
class Location:
    """Where a session is: its tables, its server and its role.

    ``cluster_id`` is None if the server refuses to tell.
    """

    cluster_id: str | None
    database: str
    database_oid: int
    schemas: str
    is_standby: bool
    started_at: str
    role: str

    def shares_tables_with(self, other: Location) -> bool:
        """Return whether both sessions see the same tables, apart from replication lag."""
        return self.shares_database_with(other) and self.schemas == other.schemas

    def shares_database_with(self, other: Location) -> bool:
        """Return whether both sessions are in the same database, or in its standby."""
        if (self.database, self.database_oid) != (other.database, other.database_oid):
            return False
        if self.cluster_id and other.cluster_id and self.cluster_id != other.cluster_id:
            return False
        # Two servers that both accept writes are clones, whose data has diverged.
        return self.is_standby or other.is_standby or self.started_at == other.started_at


def locate_session(connection: Executor) -> Location:
    """Return where a session is."""
    params = {"cluster_id": read_cluster_id(connection)}
    return fetch_row(connection, "observe/locate_session", params, Location)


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
    key = alias, primary, *addresses
    verdict, expires_at = _verdicts.get(key, (False, -inf))
    if monotonic() < expires_at:
        return verdict
    answer = _ask_servers(alias, primary)
    if answer is None and key not in _verdicts:
        logger.warning(
            "Jobs read from database %r, which may or may not be a replica of %r. If it is, they "
            "can miss recent rows: set DATABASES[%r]['TEST']['MIRROR'] = %r.",
            *(alias, primary) * 2,
        )
    _verdicts[key] = (False, monotonic() + DOUBT_LASTS) if answer is None else (answer, inf)
    return bool(answer)


def _ask_servers(alias: str, primary: str) -> bool | None:
    """Return whether an alias is a replica, or None if the servers' answers don't settle that."""
    here = locate_alias(alias)
    there = here and locate_alias(primary)
    if not (here and there):
        return None
    if not here.shares_database_with(there):
        return False
    if here.schemas != there.schemas:
        return None
    # A reader endpoint leads to the primary while no standby is up. With another role, that looks
    # like a choice of privileges, such as row-level security, which a redirect would defeat.
    return here.is_standby or here.role == there.role or None
