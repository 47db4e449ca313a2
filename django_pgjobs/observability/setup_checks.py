"""Checks of the set-up: what does no harm today, and will one day.

Not for the health check, which is for alarms.
"""

from __future__ import annotations

from typing import Final

from django.template.defaultfilters import filesizeformat
from django.utils.translation import gettext as _

from ..store.maintenance.database_state import DatabaseState
from ..store.maintenance.indexes import is_leftover
from .findings import Check, Finding, Step, grouped

#: Larger values are stored out of line, in the TOAST table.
_MOST_PAYLOAD: Final = 2_000


def check_setup(state: DatabaseState) -> list[Check]:
    """Return how the database is set up."""
    return [
        _check_sessions(state),
        _check_timeouts(state),
        _check_autovacuum(state),
        _check_defaults(state),
        _check_indexes(state),
        _check_payloads(state),
    ]


def _check_sessions(state: DatabaseState) -> Check:
    role = state.restricted_role
    step = Step(
        _("Let it see them"),
        _("It can then read the statements of all sessions of the server."),
        f"GRANT pg_read_all_stats TO {role};",
    )
    finding = Finding(
        _("%(role)s cannot see what sessions of other roles do.") % {"role": role},
        _("Their forgotten transactions and old locks are found late, or not at all."),
        (step,),
    )
    return Check(
        "sessions",
        _("Sessions of other roles"),
        _("hidden") if role else _("none hidden"),
        _("hidden"),
        (finding,) if role else (),
    )


def _check_timeouts(state: DatabaseState) -> Check:
    """Check the connections of Django. Those of workers and maintenance have their own."""
    harm = {
        "statement_timeout": (
            _("A query that never ends keeps its locks, and vacuum waits for it."),
            "5min",
        ),
        "idle_in_transaction_session_timeout": (
            _("A transaction that a program has forgotten keeps its locks, and vacuum waits."),
            "10min",
        ),
    }
    missing = [name for name in harm if not state.timeouts[name]]
    return Check(
        "timeouts",
        _("Timeouts of the project's connections"),
        _("%(names)s not set") % {"names": ", ".join(missing)} if missing else _("set"),
        _("statement_timeout or idle_in_transaction_session_timeout is not set"),
        tuple(
            Finding(
                _("Connections of %(role)s have no %(name)s.")
                % {"role": state.role, "name": name},
                harm[name][0],
                (
                    Step(
                        _("Set it"),
                        _("For connections that this role makes from now on."),
                        f"ALTER ROLE {state.role} SET {name} = '{harm[name][1]}';",
                    ),
                ),
            )
            for name in missing
        ),
    )


def _check_autovacuum(state: DatabaseState) -> Check:
    finding = Finding(
        _("Autovacuum is off."),
        _("Nothing removes dead rows, and the tables of jobs grow without end."),
        (
            Step(
                _("Turn it on"),
                "",
                "ALTER SYSTEM SET autovacuum = on;\nALTER SYSTEM SET track_counts = on;\n"
                "SELECT pg_reload_conf();",
            ),
        ),
    )
    return Check(
        "autovacuum",
        _("Autovacuum"),
        _("on") if state.has_autovacuum else _("off"),
        _("off"),
        () if state.has_autovacuum else (finding,),
    )


def _check_defaults(state: DatabaseState) -> Check:
    missing = ", ".join(state.without_default)
    return Check(
        "defaults",
        _("DEFAULT partitions"),
        _("none of %(tables)s") % {"tables": missing} if missing else _("there"),
        _("a table of the history has none"),
        tuple(
            Finding(
                _("%(table)s has no DEFAULT partition.") % {"table": table},
                _(
                    "On a day without a partition no job could end. Maintenance creates it again; "
                    "its log shows what prevents that."
                ),
            )
            for table in state.without_default
        ),
    )


def _check_indexes(state: DatabaseState) -> Check:
    return Check(
        "indexes",
        _("Invalid indexes"),
        grouped(len(state.invalid_indexes)),
        _("there is one"),
        tuple(
            Finding(
                _("The index %(name)s is invalid.") % {"name": name},
                _(
                    "Its creation was interrupted. It slows down writes, and no query uses it. "
                    "Maintenance mends it as soon as no transaction is in the way."
                ),
                (_repair(name),),
            )
            for name in state.invalid_indexes
        ),
    )


def _repair(index: str) -> Step:
    # What REINDEX CONCURRENTLY leaves behind: the index itself is there, beside it.
    if is_leftover(index):
        return Step(_("Remove it"), "", f"DROP INDEX CONCURRENTLY {index};")
    text = _("Nothing has to wait for it.")
    return Step(_("Build it again"), text, f"REINDEX INDEX CONCURRENTLY {index};")


def _check_payloads(state: DatabaseState) -> Check:
    size = {"size": filesizeformat(state.payload_bytes)}
    finding = Finding(
        _("Many jobs have large arguments: one in twenty has over %(size)s.") % size,
        _(
            "PostgreSQL stores them in a table of its own, so that each claim costs more. Pass "
            "the id of a row, or the name of a file."
        ),
    )
    return Check(
        "payloads",
        _("Size of arguments"),
        _("95 %% have at most %(size)s") % size,
        _("one job in twenty has over 2 kB"),
        (finding,) if state.payload_bytes > _MOST_PAYLOAD else (),
    )
