"""Facts about the server: table sizes, connection limits, ownership, its mode and its clock."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final, Literal

from ..execute import Executor, JobId, fetch_rows, fetch_value, fetch_values
from .transactions import read_now

ServerMode = Literal["writable", "read_only", "standby"]

#: A smaller correction of the clock is over before anyone could react.
_LEAST_JUMP: Final = timedelta(seconds=10)

_SAMPLED: Final = 200


@dataclass(frozen=True, slots=True)
class TableSize:
    """The size of a table or of a history partition."""

    name: str
    pages: int


@dataclass(frozen=True, slots=True)
class ConnectionLimit:
    """The connection limit of the server, the database or the role, and how much is in use."""

    holder: str
    allowed: int
    in_use: int


@dataclass(frozen=True, slots=True)
class SchemaOwner:
    """The schema of the tables, and the role that owns them."""

    schema: str
    owner: str
    is_superuser: bool
    bypasses_policies: bool
    migrations_schema: str | None


@dataclass(frozen=True, slots=True)
class ClockStall:
    """A schedule, or with ``job_id`` the jobs of one name, waiting for the clock to catch up."""

    name: str
    job_id: JobId | None
    until: datetime


def read_schema_owner(connection: Executor) -> SchemaOwner | None:
    """Return the schema and owner of the tables. See sql/observe/read_schema_owner.sql."""
    found = fetch_rows(connection, "observe/read_schema_owner", {}, SchemaOwner)
    return found[0] if found else None


def read_table_sizes(connection: Executor) -> list[TableSize]:
    """Return the sizes of the job tables. See sql/observe/read_table_sizes.sql."""
    return fetch_rows(connection, "observe/read_table_sizes", {}, TableSize)


def read_connection_limits(connection: Executor) -> list[ConnectionLimit]:
    """Return the connection limits. See sql/observe/read_connection_limits.sql."""
    return fetch_rows(connection, "observe/read_connection_limits", {}, ConnectionLimit)


def can_reset_session(connection: Executor, *, pid: int) -> bool:
    """Return whether a new session can be reset later. See sql/observe/can_reset_session.sql."""
    return bool(fetch_value(connection, "observe/can_reset_session", {"pid": pid}))


def read_statement_timeout(connection: Executor) -> int:
    """Return the session's timeout in ms. See sql/observe/read_statement_timeout.sql."""
    return int(fetch_value(connection, "observe/read_statement_timeout", {}))


def list_hidden_tables(connection: Executor, tables: Sequence[str]) -> list[str]:
    """Return tables whose rows may be hidden. See sql/observe/list_hidden_tables.sql."""
    return fetch_values(connection, "observe/list_hidden_tables", {"tables": list(tables)})


def read_server_mode(connection: Executor) -> ServerMode:
    """Return whether the database accepts writes. See sql/observe/read_server_mode.sql."""
    mode: ServerMode = fetch_values(connection, "observe/read_server_mode", {})[0]
    return mode


def has_citus(connection: Executor) -> bool:
    """Return whether the database has the Citus extension. See sql/observe/has_citus.sql."""
    return bool(fetch_value(connection, "observe/has_citus", {}))


def list_clock_stalls(connection: Executor) -> list[ClockStall]:
    """Return what is waiting for the clock. See sql/observe/list_clock_stalls.sql."""
    params = {"since": read_now(connection) + _LEAST_JUMP, "sampled": _SAMPLED}
    return fetch_rows(connection, "observe/list_clock_stalls", params, ClockStall)
