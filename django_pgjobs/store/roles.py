"""What the connection's database role may do, and the tenant that row-level security shows it."""

from __future__ import annotations

from .execute import Executor, execute, fetch_values

#: Where ``may_call_insert`` has held, by alias and database name. Not by connection, because many
#: sites open one for each request.
with_insert_functions: set[tuple[str, str]] = set()


def forget_insert_functions() -> None:
    """Look for the functions again, because the schema is changing."""
    with_insert_functions.clear()


def may_cancel(connection: Executor) -> bool:
    """Return whether this role may cancel jobs. See sql/roles/may_cancel.sql."""
    return any(fetch_values(connection, "roles/may_cancel", {}))


def may_call_insert(connection: Executor) -> bool:
    """Return whether the insert functions are usable. See sql/roles/may_call_insert.sql."""
    return any(fetch_values(connection, "roles/may_call_insert", {}))


def may_read_results(connection: Executor) -> bool:
    """Return whether this role may read results. See sql/roles/may_read_results.sql."""
    return any(fetch_values(connection, "roles/may_read_results", {}))


def read_tenant_setting(connection: Executor) -> str:
    """Return ``app.tenant_id``, or an empty string. See sql/roles/read_tenant_setting.sql."""
    return "".join(fetch_values(connection, "roles/read_tenant_setting", {}))


def set_tenant_setting(connection: Executor, tenant: str) -> None:
    """Set ``app.tenant_id`` for this transaction. See sql/roles/set_tenant_setting.sql."""
    execute(connection, "roles/set_tenant_setting", {"tenant": tenant})
