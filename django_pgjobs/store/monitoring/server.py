"""Facts from the PostgreSQL catalogs: table sizes, connection limits, ownership."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ..execute import Executor, fetch_rows, fetch_value, fetch_values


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


def read_backend(connection: Executor) -> int:
    """Return the process id of the server's backend. See sql/observe/read_backend.sql."""
    return int(fetch_value(connection, "observe/read_backend", {}))


def can_reset_session(connection: Executor, *, pid: int) -> bool:
    """Return whether a new session can be reset later. See sql/observe/can_reset_session.sql."""
    return bool(fetch_value(connection, "observe/can_reset_session", {"pid": pid}))


def read_statement_timeout(connection: Executor) -> int:
    """Return the session's timeout in ms. See sql/observe/read_statement_timeout.sql."""
    return int(fetch_value(connection, "observe/read_statement_timeout", {}))


def list_hidden_tables(connection: Executor, tables: Sequence[str]) -> list[str]:
    """Return tables whose rows may be hidden. See sql/observe/list_hidden_tables.sql."""
    return fetch_values(connection, "observe/list_hidden_tables", {"tables": list(tables)})
