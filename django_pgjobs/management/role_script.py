"""Least privilege: the SQL script that gives each process what it needs, and row level security.

``grants.sql`` is derived from the statements themselves, by ``make grants``.
"""

from __future__ import annotations

from collections.abc import Mapping
from importlib.resources import files
from typing import Any, Final

from django.core.management.base import CommandError
from psycopg import sql

from ..store.monitoring.server import SchemaOwner, read_schema_owner

#: What the processes of each role do.
ROLES: Final = {
    "producer": "enqueues jobs",
    "worker": "runs jobs",
    "maintenance": "runs pgjobs_maintain, which creates and drops partitions",
    "admin": "serves the admin and runs commands of operators",
    "reader": "reads dashboards",
}

#: Roles that see only the tenant that the transaction names, where row level security is on.
_OF_A_TENANT: Final = ("producer", "reader")

#: A server may have taken their execution from PUBLIC. They run with the rights of the caller.
_FUNCTIONS: Final = (
    "check_job, end_of_job, enqueue_hook, pgjobs_enqueue, room_of_limit, room_under_cap, "
    "tenants_with_jobs, time_ago, pgjobs_lagging_sequences, pgjobs_sequence_lags, "
    "pgjobs_after_end, pgjobs_batch_has_reader, pgjobs_close_batch, pgjobs_gates_of, "
    "pgjobs_jobs_with_key, pgjobs_next_of_group, pgjobs_reserved"
)

_TENANT: Final = "nullif(current_setting('app.tenant_id', true), '')::bigint"

#: Which rows of a table those roles see.
_RULES: Final = {
    "admin_audit_log": f"tenants = ARRAY[{_TENANT}]",
    "bulk_acts": f"tenants = ARRAY[{_TENANT}]",
    "claim_floors": f"tenant_id = {_TENANT}",
    "cron_schedules": f"tenant_id = {_TENANT}",
    "enqueue_quotas": f"tenant_id IS NULL OR tenant_id = {_TENANT}",
    "job_attempts": f"tenant_id = {_TENANT}",
    "job_keys": f"tenant_id = {_TENANT}",
    "job_places": f"gate ~ ('^(group|key|debounce) ' || {_TENANT} || '/')",
    "jobs_active": f"tenant_id = {_TENANT}",
    "jobs_completed": f"tenant_id = {_TENANT}",
    "tenant_config": f"tenant_id = {_TENANT}",
    "tenant_holds": f"tenant_id = {_TENANT}",
}


def role_script(connection: Any, names: Mapping[str, str], *, has_row_security: bool) -> str:
    """Return the script. It can be run again, and after each upgrade.

    Args:
        connection: Django's, to the database of the jobs.
        names: of existing roles, by what they do; see ``ROLES``.
        has_row_security: add the policies of tenants.

    Raises:
        CommandError: there are no tables, or a role would not be limited by it.
    """
    owner = read_schema_owner(connection)
    if owner is None:
        raise CommandError("The table jobs_active is missing, or not in the search_path.")
    _check_names(names, owner, has_row_security=has_row_security)
    quoted = {role: quote(name) for role, name in names.items()}
    # Ours first. Workers also read django_migrations, which may be in another one.
    both = dict.fromkeys([owner.schema, owner.migrations_schema or owner.schema])
    schemas = ", ".join(map(quote, both))
    lines = ["BEGIN;", f"SET LOCAL search_path = {schemas};"]
    lines += [f"GRANT USAGE ON SCHEMA {schemas} TO {name};" for name in quoted.values()]
    lines += [f"GRANT EXECUTE ON FUNCTION {_FUNCTIONS} TO {name};" for name in quoted.values()]
    lines += _grants(quoted)
    if "maintenance" in quoted:
        lines += _membership(owner, quoted["maintenance"])
    if has_row_security:
        lines += _policies(quoted)
    return "\n".join([*lines, "COMMIT;"])


def quote(name: str) -> str:
    """Return a name as PostgreSQL reads it back."""
    return sql.Identifier(name).as_string(None)


def _check_names(names: Mapping[str, str], owner: SchemaOwner, *, has_row_security: bool) -> None:
    if "maintenance" in names and owner.is_superuser:
        raise CommandError(
            f"The tables belong to {owner.owner}, a superuser, and maintenance would become one. "
            "Give them to a role that is none: ALTER TABLE … OWNER TO …"
        )
    of_all_tenants = {name for role, name in names.items() if role not in _OF_A_TENANT}
    for role, name in names.items():
        if name == "public":
            problem = "stands for every role"
        elif name == owner.owner:
            problem = "owns the tables, and may do everything with them"
        elif has_row_security and role in _OF_A_TENANT and name in of_all_tenants:
            problem = "is also named for a process that sees every tenant"
        else:
            continue
        raise CommandError(f"--{role}: {name} {problem}. Create another role for it.")


def _grants(quoted: Mapping[str, str]) -> list[str]:
    text = files(__package__).joinpath("grants.sql").read_text(encoding="utf-8")
    return [
        line.replace(f':"{role}"', name)
        for line in text.splitlines()
        for role, name in quoted.items()
        if line.endswith(f'TO :"{role}";')
    ]


def _membership(owner: SchemaOwner, name: str) -> list[str]:
    return [
        "-- It creates and drops partitions, which takes the rights of their owner.",
        f"GRANT {quote(owner.owner)} TO {name};",
    ]


def _policies(quoted: Mapping[str, str]) -> list[str]:
    """Return policies: all rows for those who serve every tenant, and one tenant's for others."""
    lines = []
    for table, of_tenant in _RULES.items():
        lines.append(f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY;")
        for role, name in quoted.items():
            if role == "maintenance":
                # As the owner, it is under no policy.
                continue
            policy = quote(f"pgjobs_{role}")
            rule = of_tenant if role in _OF_A_TENANT else "true"
            lines.append(f"DROP POLICY IF EXISTS {policy} ON {table};")
            lines.append(f"CREATE POLICY {policy} ON {table} TO {name} USING ({rule});")
    return lines
