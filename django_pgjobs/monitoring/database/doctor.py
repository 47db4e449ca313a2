"""Collect the checks of the *doctor*, which ``pgjobs_doctor`` runs.

The doctor checks the database itself, while the health check asks whether jobs are running. Most
checks evaluate a ``DatabaseState``: facts that the doctor has just read, or that the maintenance
process has recorded. The *live* checks need a connection instead.
"""

from __future__ import annotations

import dataclasses
from typing import Any, Final

import psycopg

from ...conf import PgJobsSettings
from ...store.maintenance.database_state import DatabaseState, ServerState
from ...utils.translation import gettext as _
from .findings import Check, Finding
from .live_checks import check_live
from .server_checks import check_server
from .setup_checks import check_roles, check_setup
from .table_checks import check_tables

#: The id of the placeholder for checks that could not run.
INCOMPLETE: Final = "incomplete"


def check_database(state: DatabaseState) -> list[Check]:
    """Return the checks that can be evaluated from a recorded state."""
    return [*check_server(state), *check_tables(state), *check_setup(state)]


def examine(
    connection: psycopg.Connection[Any], state: DatabaseState, settings: PgJobsSettings
) -> list[Check]:
    """Return all checks: those of the freshly read ``state``, and the live ones."""
    return [*check_database(state), *check_live(connection, settings), *check_roles(connection)]


def examine_server(state: ServerState, error: str) -> list[Check]:
    """Return the checks that need no tables, after ``error`` prevented the others."""
    finding = Finding(_("The remaining checks could not run."), error)
    return [
        *check_server(state, names_all_locks=True),
        Check(
            INCOMPLETE, _("Other checks"), _("not run"), _("an error prevents them"), (finding,)
        ),
    ]


def as_dict(checks: list[Check]) -> dict[str, Any]:
    """Return plain values for JSON."""
    return {
        "is_well": not any(check.findings for check in checks),
        "checks": [dataclasses.asdict(check) for check in checks],
    }
