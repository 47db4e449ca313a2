"""What the connection's database role may do, and the tenant that row-level security shows it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ..execute import Executor, execute, fetch_values, run

#: The alias and name of each database in which ``may_call_insert`` was true. This isn't cached per
#: connection, because many sites open one for each request.
databases_with_insert_functions: set[tuple[str, str]] = set()


def forget_insert_functions() -> None:
    """Look for the functions again, because the schema is changing."""
    databases_with_insert_functions.clear()


def may_cancel(connection: Executor) -> bool:
    """Return whether this role may cancel jobs."""
    return any(fetch_values(connection, "roles/may_cancel", {}))


def may_call_insert(connection: Executor) -> bool:
    """Return whether the insert functions are usable."""
    return any(fetch_values(connection, "roles/may_call_insert", {}))


def may_read_results(connection: Executor) -> bool:
    """Return whether this role may read results."""
    return any(fetch_values(connection, "roles/may_read_results", {}))


def list_readable_meta(connection: Executor) -> list[str]:
    """Return the job tables whose meta this role may read."""
    return fetch_values(connection, "roles/list_readable_meta", {})


def read_tenant_setting(connection: Executor) -> str:
    """Return ``app.tenant_id``, or an empty string."""
    return "".join(fetch_values(connection, "roles/read_tenant_setting", {}))


def set_tenant_setting(connection: Executor, tenant: str) -> None:
    """Set ``app.tenant_id`` for this transaction."""
    execute(connection, "roles/set_tenant_setting", {"tenant": tenant})


# Read the privileges and row-level security of database roles from the catalog.


class Privilege(NamedTuple):
    """A privilege on a table or sequence, or with ``column`` on one of its columns."""

    relation: str
    name: str
    column: str


def list_process_roles(connection: Executor, *, is_worker: bool) -> list[tuple[str, str]]:
    """Return each role that ``pgjobs_roles`` has set up, with the kind of process it is for.

    ``is_worker`` says that this session's role runs jobs, whatever its privileges are.
    """
    return list(run(connection, "roles/list_process_roles", {"is_worker": is_worker}))


def list_missing_privileges(
    connection: Executor, role: str | None, needed: Sequence[Privilege], functions: Iterable[str]
) -> list[str]:
    """Return the objects on which a role, or with None this session's, lacks a privilege."""
    params = {
        "role": role,
        "relations": [privilege.relation for privilege in needed],
        "privileges": [privilege.name for privilege in needed],
        "columns": [privilege.column for privilege in needed],
        "functions": list(functions),
    }
    return fetch_values(connection, "roles/list_missing_privileges", params)


def list_unprotected_tables(connection: Executor, tables: Iterable[str]) -> list[str]:
    """Return the tables that lack our row-level security policies."""
    return fetch_values(connection, "roles/list_unprotected_tables", {"tables": list(tables)})


def list_policy_roles(connection: Executor, policy: str, tables: Iterable[str]) -> list[str]:
    """Return the roles that a policy applies to."""
    params = {"policy": policy, "tables": list(tables)}
    return fetch_values(connection, "roles/list_policy_roles", params)


def may_maintain(connection: Executor, *, with_ddl: bool) -> bool:
    """Return whether this role may run maintenance, and ``with_ddl`` also create partitions."""
    return any(fetch_values(connection, "roles/may_maintain", {"with_ddl": with_ddl}))
