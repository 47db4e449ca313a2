"""The grants and policies that ``pgjobs_roles`` sets up, and those that a database lacks.

A database may lack some after an upgrade.

``process`` is a kind of process that has its own database role, such as "worker" or "admin".
"""

from __future__ import annotations

import re
from importlib.resources import files
from typing import Final

from ...schema.gate_names import DEBOUNCE, GROUP, KEY
from ...store.cached_plans import list_optional_functions
from ...store.connections.roles import (
    Privilege,
    list_missing_privileges,
    list_process_roles,
    list_unprotected_tables,
)
from ...store.ddl import callable_functions, read_cached_plans
from ...store.execute import Executor
from ...utils.translation import gettext as _

_TENANT: Final = "nullif(current_setting('app.tenant_id', true), '')::bigint"

#: The policy expression for roles that see one tenant, by table.
ROW_RULES: Final = {
    "admin_audit_log": f"tenants = ARRAY[{_TENANT}]",
    "bulk_acts": f"tenants = ARRAY[{_TENANT}]",
    "claim_floors": f"tenant_id = {_TENANT}",
    "cron_schedules": f"tenant_id = {_TENANT}",
    "enqueue_quotas": f"tenant_id IS NULL OR tenant_id = {_TENANT}",
    "job_attempts": f"tenant_id = {_TENANT}",
    "job_keys": f"tenant_id = {_TENANT}",
    "job_places": f"gate ~ ('^({GROUP}|{KEY}|{DEBOUNCE})' || {_TENANT} || '/')",
    "jobs_active": f"tenant_id = {_TENANT}",
    "jobs_completed": f"tenant_id = {_TENANT}",
    "pgjobs_messages": f"tenant_id = {_TENANT}",
    "pgjobs_output": f"tenant_id = {_TENANT}",
    "pgjobs_steps": f"tenant_id = {_TENANT}",
    "tenant_config": f"tenant_id = {_TENANT}",
    "tenant_holds": f"tenant_id = {_TENANT}",
}


def read_grants(process: str) -> list[str]:
    """Return the statements of ``grants.sql`` for the role of a process."""
    text = (
        files("django_pgjobs").joinpath("operations/access/grants.sql").read_text(encoding="utf-8")
    )
    return [line for line in text.splitlines() if line.endswith(f'TO :"{process}";')]


def explain_stale_grants(
    connection: Executor, *, is_worker: bool = False
) -> list[tuple[str, str]]:
    """Return a problem and its remedy for each role that lacks privileges."""
    functions = _required_functions()
    problem = _("Role %(role)s (--%(process)s) lacks privileges on %(names)s.")
    remedy = _(
        'Features that use them fail with "permission denied". Run manage.py pgjobs_roles again '
        "with the same options, and apply the script that it prints."
    )
    problems = []
    for role, process in list_process_roles(connection, is_worker=is_worker):
        names = list_missing_privileges(connection, role, _required_privileges(process), functions)
        if names:
            values = {"role": role, "process": process, "names": ", ".join(names)}
            problems.append((problem % values, remedy))
    return problems


def list_missing_worker_grants(connection: Executor) -> list[str]:
    """Return the objects on which the session's role lacks a privilege that workers need."""
    return list_missing_privileges(
        connection, None, _required_privileges("worker"), _required_functions()
    )


def explain_missing_policies(connection: Executor) -> list[tuple[str, str]]:
    """Return the problem and its remedy if row-level security covers only some of the tables."""
    names = ", ".join(list_unprotected_tables(connection, ROW_RULES))
    problem = _("Row-level security is off or incomplete on %(names)s.") % {"names": names}
    remedy = _(
        "A role may see the rows of all tenants there, or none. Run manage.py pgjobs_roles "
        "--row-security with all your roles, and apply the script that it prints."
    )
    return [(problem, remedy)] if names else []


def _required_functions() -> list[str]:
    optional = list_optional_functions()
    return [*callable_functions(), *(name for name in read_cached_plans() if name not in optional)]


def _required_privileges(process: str) -> list[Privilege]:
    """Parse a process's GRANT statements into one entry per relation, privilege and column.

    The column is empty for a privilege on a whole table or sequence.
    """
    grants = re.findall(r"GRANT (.+) ON (?:SEQUENCE )?(.+) TO ", "\n".join(read_grants(process)))
    required = []
    for privileges, relations in grants:
        for relation in relations.split(", "):
            # Each privilege may list columns, as in "SELECT, UPDATE (status, priority)".
            for name, columns in re.findall(r"([A-Z]+)(?: \((.+?)\))?", privileges):
                required += [Privilege(relation, name, column) for column in columns.split(", ")]
    return required
