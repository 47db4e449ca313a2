"""Doctor: examine the database for what endangers it.

Whether jobs run is the question of the health check. This one asks whether the database is well.
"""

from __future__ import annotations

import dataclasses
from typing import Any, Final

import psycopg
from django.utils.translation import gettext as _

from ..conf import PgJobsSettings
from ..store.maintenance.database_state import DatabaseState, ServerState
from .findings import Check, Finding
from .live_checks import check_live
from .server_checks import check_server
from .setup_checks import check_setup
from .table_checks import check_tables

#: Id of the check that stands for those that could not be made.
INCOMPLETE: Final = "incomplete"


def check_database(state: DatabaseState) -> list[Check]:
    """Return what was looked at when the state was written down, with the findings."""
    return [*check_server(state), *check_tables(state), *check_setup(state)]


def examine(
    connection: psycopg.Connection[Any], state: DatabaseState, settings: PgJobsSettings
) -> list[Check]:
    """Return everything that can be looked at, with the findings.

    Args:
        connection: to the tables.
        state: as of now.
        settings: of the project.
    """
    return [*check_database(state), *check_live(connection, settings)]


def examine_server(state: ServerState, error: str) -> list[Check]:
    """Return the checks that need no table, after an error has prevented the others."""
    finding = Finding(_("The other checks could not be made."), error)
    return [
        *check_server(state, names_all_locks=True),
        Check(
            INCOMPLETE, _("Other checks"), _("not made"), _("an error prevents them"), (finding,)
        ),
    ]


def as_dict(checks: list[Check]) -> dict[str, Any]:
    """Return plain values for JSON."""
    return {
        "is_well": not any(check.findings for check in checks),
        "checks": [dataclasses.asdict(check) for check in checks],
    }
