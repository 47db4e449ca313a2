"""Generate the SQL script that sets up least-privilege roles and row-level security.

``make grants`` derives ``grants.sql`` from the SQL statements that each process runs.

In this module, a ``role`` is a kind of process, which is a key of ``ROLES``. A ``name`` is the
PostgreSQL role that the operator has chosen for it. ``quoted`` maps each kind to its quoted names,
separated by commas.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from django.core.management.base import CommandError
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import sql

from ..operations.access.grants import ROW_RULES, read_grants
from ..store.connections.roles import list_policy_roles
from ..store.ddl import CACHED_PLAN_NAME, callable_functions
from ..store.monitoring.server import SchemaOwner, read_schema_owner

#: What the processes of each role do.
ROLES: Final = {
    "producer": "enqueues jobs",
    "worker": "runs jobs",
    "maintenance": "runs pgjobs_maintain, which creates and drops partitions",
    "admin": "serves the Django admin and runs operators' commands",
    "reader": "has read-only access for dashboards",
}

#: With row-level security, these roles see only the tenant that the transaction sets.
_TENANT_ROLES: Final = ("producer", "reader")

_PROTECT_PARTITIONS: Final = """\
-- A query that names a partition skips the parent's policies. Without any, it sees no rows.
DO $$ DECLARE part regclass; BEGIN
    FOR part IN SELECT inhrelid FROM pg_inherits
        WHERE inhparent IN ('jobs_completed'::regclass, 'job_attempts'::regclass)
    LOOP EXECUTE 'ALTER TABLE ' || part || ' ENABLE ROW LEVEL SECURITY'; END LOOP;
END $$;"""

_GRANT_CACHED_PLANS: Final = f"""\
DO $$ DECLARE plan regprocedure; BEGIN
    FOR plan IN SELECT oid FROM pg_proc
        WHERE pronamespace = quote_ident(current_schema())::regnamespace
            AND proname ~ '{CACHED_PLAN_NAME}'
    LOOP EXECUTE 'GRANT EXECUTE ON FUNCTION ' || plan || ' TO ' || current_setting('pgjobs.roles');
    END LOOP;
END $$;"""  # noqa: S608


def role_script(
    connection: BaseDatabaseWrapper,
    names: Mapping[str, str | Sequence[str]],
    *,
    has_row_security: bool,
) -> str:
    """Return the script, which is safe to run again and after each upgrade.

    Args:
        names: one or more existing database roles for each kind, which is a key of ``ROLES``.
        has_row_security: whether to add the per-tenant policies.

    Raises:
        CommandError: the tables don't exist, or the script couldn't restrict one of the roles.
    """
    owner = read_schema_owner(connection)
    if owner is None:
        raise CommandError("The table jobs_active is missing, or not in the search_path.")
    names_by_role = {
        role: [role_names] if isinstance(role_names, str) else role_names
        for role, role_names in names.items()
    }
    _check_names(names_by_role, owner, has_row_security=has_row_security)
    quoted = {
        role: ", ".join(map(quote, role_names)) for role, role_names in names_by_role.items()
    }
    # Our schema comes first. Workers also read django_migrations, which may be in another one.
    schema_names = dict.fromkeys([owner.schema, owner.migrations_schema or owner.schema])
    schemas = ", ".join(map(quote, schema_names))
    note = "-- Run as a superuser, or as an administrator who is a member of the tables' owner."
    lines = ["BEGIN;", note, f"SET LOCAL search_path = {schemas};"]
    lines += [f"GRANT USAGE ON SCHEMA {schemas} TO {name};" for name in quoted.values()]
    # The server may have revoked EXECUTE from PUBLIC. Granting it is safe, because every function
    # runs with the caller's privileges.
    functions = ", ".join(callable_functions())
    lines += [f"GRANT EXECUTE ON FUNCTION {functions} TO {name};" for name in quoted.values()]
    lines += _cached_plan_grants(quoted)
    lines += _grants(quoted)
    if "maintenance" in quoted:
        lines += _membership(owner, quoted["maintenance"])
    if has_row_security:
        lines += [*_policies(quoted), _PROTECT_PARTITIONS]
    return "\n".join([*lines, "COMMIT;"])


def explain_dropped_roles(
    connection: BaseDatabaseWrapper, names: Mapping[str, Sequence[str]]
) -> Iterator[str]:
    """Yield a warning for each policy that the script would take away from some of its roles."""
    for role, role_names in names.items():
        policy = _policy_name(role)
        current = list_policy_roles(connection, policy, ROW_RULES)
        if dropped := [name for name in current if name not in role_names]:
            yield (
                f"This script removes {', '.join(dropped)} from the policy {policy}, and a role "
                "without a policy can't see or enqueue jobs. Unless you are replacing a role, "
                f"pass --{role} {','.join([*role_names, *dropped])}."
            )


def quote(name: str) -> str:
    """Quote an identifier for PostgreSQL."""
    return sql.Identifier(name).as_string(None)


def _check_names(
    names: Mapping[str, Sequence[str]], owner: SchemaOwner, *, has_row_security: bool
) -> None:
    """Raise CommandError for a PostgreSQL role that the script couldn't restrict."""
    if "maintenance" in names and owner.is_superuser:
        raise CommandError(
            f"The tables are owned by the superuser {owner.owner}, so the maintenance role would "
            "become a superuser too. Transfer them to a regular role: ALTER TABLE … OWNER TO …"
        )
    pairs = [(role, name) for role, role_names in names.items() for name in role_names]
    unrestricted = {name for role, name in pairs if role not in _TENANT_ROLES}
    for role, name in pairs:
        if name == "public":
            problem = "stands for every role"
        elif name == owner.owner:
            problem = "owns the tables, so it can't be restricted"
        elif has_row_security and role in _TENANT_ROLES and name in unrestricted:
            problem = "is also used for a process that sees every tenant"
        else:
            continue
        raise CommandError(f"--{role}: {name} {problem}. Create a separate role.")


def _cached_plan_grants(quoted: Mapping[str, str]) -> list[str]:
    names = sql.Literal(", ".join(quoted.values())).as_string(None)
    return [
        "-- The cached plans, with those of the previous release if this database has them.",
        f"SET LOCAL pgjobs.roles = {names};",
        _GRANT_CACHED_PLANS,
    ]


def _grants(quoted: Mapping[str, str]) -> list[str]:
    return [
        line.replace(f':"{role}"', name)
        for role, name in quoted.items()
        for line in read_grants(role)
    ]


def _membership(owner: SchemaOwner, name: str) -> list[str]:
    return [
        "-- Maintenance creates and drops partitions, which requires the owner's privileges.",
        f"GRANT {quote(owner.owner)} TO {name};",
    ]


def _policy_name(role: str) -> str:
    return f"pgjobs_{role}"


def _policies(quoted: Mapping[str, str]) -> list[str]:
    """Return policies that show one tenant's rows to the tenant roles, and all rows to others."""
    lines = []
    for table, tenant_rule in ROW_RULES.items():
        lines.append(f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY;")
        for role, name in quoted.items():
            if role == "maintenance":
                # It is a member of the owner role, to which no policy applies.
                continue
            policy = quote(_policy_name(role))
            rule = tenant_rule if role in _TENANT_ROLES else "true"
            lines.append(f"DROP POLICY IF EXISTS {policy} ON {table};")
            lines.append(f"CREATE POLICY {policy} ON {table} TO {name} USING ({rule});")
    return lines
