"""The startup checks of database roles."""

from __future__ import annotations

import logging

import psycopg
from django.db import connections
from django.utils import translation

from ..conf import PgJobsSettings, get_settings
from ..operations.access.grants import (
    explain_missing_policies,
    explain_stale_grants,
    list_missing_worker_grants,
)
from ..store.connections.outage_log import describe
from ..store.connections.roles import may_maintain
from ..store.connections.sessions import SessionOptions, connect

logger = logging.getLogger("django_pgjobs")


def explain_required_grants(alias: str) -> str | None:
    """Return which grants keep a worker from starting on this database, or None if none do."""
    if not get_settings().require_grants:
        return None
    if not (names := list_missing_worker_grants(connections[alias])):
        return None
    return (
        f"In database {alias!r}, the worker's role lacks privileges on {', '.join(names)}, so "
        "jobs could fail or lose their output. Run manage.py pgjobs_roles again and apply its "
        "script, or set PGJOBS['REQUIRE_GRANTS'] = False to start anyway."
    )


def check_roles(settings: PgJobsSettings, *, is_worker: bool, maintains: bool) -> None:
    """Warn about missing grants and policies, and about a role that can't run maintenance."""
    alias = settings.database
    options = SessionOptions.from_settings(settings)
    with_ddl = settings.maintenance_ddl is not False
    try:
        with connect(alias, "pgjobs start", options) as connection, translation.override(None):
            problems = explain_stale_grants(connection, is_worker=is_worker)
            problems += explain_missing_policies(connection)
            if maintains and not may_maintain(connection, with_ddl=with_ddl):
                problems.append(_explain_maintenance(is_worker=is_worker))
    except psycopg.Error as error:
        logger.warning("Could not check the database roles: %s", describe(error))
        return
    for problem, remedy in problems:
        logger.warning("Database %r: %s %s", alias, problem, remedy)


def _explain_maintenance(*, is_worker: bool) -> tuple[str, str]:
    remedy = "Run manage.py pgjobs_maintain with the role that pgjobs_roles --maintenance sets up."
    if is_worker:
        remedy += (
            " Start this worker without --maintain (embedded: maintains=False; Celery: the "
            "transport option maintain=False)."
        )
    return "Maintenance needs the privileges of the tables' owner, which this role lacks.", remedy
