"""Read the privileges and row-level security of database roles from the catalog."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from .execute import Executor, fetch_values, run


class Privilege(NamedTuple):
    """A privilege on a table or sequence, or with ``column`` on one of its columns."""

    relation: str
    name: str
    column: str


def list_process_roles(connection: Executor, *, is_worker: bool) -> list[tuple[str, str]]:
    """Return the name and process of each role. See sql/roles/list_process_roles.sql."""
    return list(run(connection, "roles/list_process_roles", {"is_worker": is_worker}))


def list_missing_privileges(
    connection: Executor, role: str | None, needed: Sequence[Privilege], functions: Iterable[str]
) -> list[str]:
    """Return the objects that a role can't use. See sql/roles/list_missing_privileges.sql."""
    params = {
        "role": role,
        "relations": [one.relation for one in needed],
        "privileges": [one.name for one in needed],
        "columns": [one.column for one in needed],
        "functions": list(functions),
    }
    return fetch_values(connection, "roles/list_missing_privileges", params)


def list_unprotected_tables(connection: Executor, tables: Iterable[str]) -> list[str]:
    """Return those without our policies. See sql/roles/list_unprotected_tables.sql."""
    return fetch_values(connection, "roles/list_unprotected_tables", {"tables": list(tables)})


def may_maintain(connection: Executor, *, with_ddl: bool) -> bool:
    """Return whether this role may run maintenance. See sql/roles/may_maintain.sql."""
    return any(fetch_values(connection, "roles/may_maintain", {"with_ddl": with_ddl}))
