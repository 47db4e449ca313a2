"""Checks for configuration that is harmless today but will cause trouble eventually.

They are not urgent, so the health check, which drives alerts, leaves them out.
"""

from __future__ import annotations

from typing import Final

from django.template.defaultfilters import filesizeformat

from ...operations.access.grants import explain_missing_policies, explain_stale_grants
from ...store.execute import Executor
from ...store.maintenance.database_state import DatabaseState
from ...store.maintenance.indexes import is_leftover
from ...utils.translation import gettext as _
from .findings import Check, Finding, Step, configure_server, format_number

#: Larger values are stored out of line, in the TOAST table.
_MAX_PAYLOAD_BYTES: Final = 2_000

#: PostgreSQL's default maintenance_work_mem, and what vacuum needs at most to note a dead row.
_MIN_VACUUM_MEMORY: Final = 64 * 2**20
_BYTES_PER_DEAD_ROW: Final = 6


def check_setup(state: DatabaseState) -> list[Check]:
    """Check how the database is configured."""
    return [
        _check_sessions(state),
        _check_timeouts(state),
        _check_autovacuum(state),
        _check_memory(state),
        _check_default_partitions(state),
        _check_row_security(state),
        _check_indexes(state),
        _check_payloads(state),
    ]


def _check_sessions(state: DatabaseState) -> Check:
    # This is set only if our role can't see the sessions of other roles.
    role = state.restricted_role
    step = Step(
        _("Grant access"),
        _("The role can then read the queries of every session on the server."),
        f"GRANT pg_read_all_stats TO {role};",
    )
    finding = Finding(
        _("Role %(role)s cannot see the activity of other roles.") % {"role": role},
        _("Their idle transactions and long-held locks are detected late or not at all."),
        (step,),
    )
    return Check(
        "sessions",
        _("Sessions of other roles"),
        _("hidden") if role else _("visible"),
        _("hidden"),
        (finding,) if role else (),
    )


def _check_timeouts(state: DatabaseState) -> Check:
    """Check Django's connections. Workers and the maintenance process set their own timeouts."""
    # For each setting, what can happen without it, and the value to suggest.
    advice = {
        "statement_timeout": (
            _("A runaway query keeps its locks and holds back vacuum."),
            "5min",
        ),
        "idle_in_transaction_session_timeout": (
            _("A transaction that is left open keeps its locks and holds back vacuum."),
            "10min",
        ),
    }
    missing = [name for name in advice if not state.timeouts[name]]
    findings = []
    for name in missing:
        harm, suggested = advice[name]
        step = Step(
            _("Set it"),
            _("This applies to the role's new connections."),
            f"ALTER ROLE {state.role} SET {name} = '{suggested}';",
        )
        text = _("Role %(role)s has no %(name)s.") % {"role": state.role, "name": name}
        findings.append(Finding(text, harm, (step,)))
    return Check(
        "timeouts",
        _("Timeouts on Django's connections"),
        _("%(names)s not set") % {"names": ", ".join(missing)} if missing else _("set"),
        _("statement_timeout or idle_in_transaction_session_timeout is not set"),
        tuple(findings),
    )


def _check_autovacuum(state: DatabaseState) -> Check:
    finding = Finding(
        _("Autovacuum is off."),
        _("Dead rows are never removed, so the job tables keep growing."),
        (configure_server(_("Turn it on"), "", autovacuum="on", track_counts="on"),),
    )
    return Check(
        "autovacuum",
        _("Autovacuum"),
        _("on") if state.has_autovacuum else _("off"),
        _("off"),
        () if state.has_autovacuum else (finding,),
    )


def _check_memory(state: DatabaseState) -> Check:
    # autovacuum_work_mem is -1 unless it overrides maintenance_work_mem.
    # Both settings are in kilobytes.
    sizes = {name: 1024 * size for name, size in sorted(state.memory.items()) if size > 0}
    needed = max(_MIN_VACUUM_MEMORY, _BYTES_PER_DEAD_ROW * state.jobs.dead)
    # Advise twice the need, and at least 256 MB.
    advised = f"'{max(256, 2 * needed // 2**20)}MB'"
    summary = ", ".join(f"{name}: {filesizeformat(size)}" for name, size in sizes.items())
    return Check(
        "memory",
        _("Memory for vacuum"),
        summary or _("not run"),
        _("under 64 MB, or too little for the dead rows of jobs_active"),
        tuple(
            Finding(
                _("%(name)s is only %(size)s.") % {"name": name, "size": filesizeformat(size)},
                _("Whenever vacuum runs out of memory, it scans all indexes of the table again."),
                (
                    configure_server(
                        _("Set it"),
                        _("Each autovacuum worker may use this much."),
                        **{name: advised},
                    ),
                ),
            )
            for name, size in sizes.items()
            if size < needed
        ),
    )


def _check_default_partitions(state: DatabaseState) -> Check:
    missing = ", ".join(state.without_default)
    return Check(
        "defaults",
        _("DEFAULT partitions"),
        _("missing for %(tables)s") % {"tables": missing} if missing else _("present"),
        _("a history table has none"),
        tuple(
            Finding(
                _("%(table)s has no DEFAULT partition.") % {"table": table},
                _(
                    "Jobs cannot finish on a day without a partition. The maintenance process "
                    "should recreate it. Check its log for errors."
                ),
            )
            for table in state.without_default
        ),
    )


def _check_row_security(state: DatabaseState) -> Check:
    exposed = state.exposed_partitions
    commands = "\n".join(f"ALTER TABLE {name} ENABLE ROW LEVEL SECURITY;" for name in exposed)
    finding = Finding(
        _("Some history partitions lack the row-level security of their table."),
        _("A role with privileges on such a partition can read every tenant's jobs in it."),
        (Step(_("Turn it on"), "", commands),),
    )
    return Check(
        "row_security",
        _("Unprotected partitions"),
        format_number(len(exposed)),
        _("a partition lacks its table's row-level security"),
        (finding,) if exposed else (),
    )


def _check_indexes(state: DatabaseState) -> Check:
    return Check(
        "indexes",
        _("Invalid indexes"),
        format_number(len(state.invalid_indexes)),
        _("an index is invalid"),
        tuple(
            Finding(
                _("Index %(name)s is invalid.") % {"name": name},
                _(
                    "Its build was interrupted. It slows down writes, and no query can use it. "
                    "The maintenance process will fix it once no transaction blocks that."
                ),
                (_repair(name),),
            )
            for name in state.invalid_indexes
        ),
    )


def _repair(index: str) -> Step:
    # An interrupted REINDEX CONCURRENTLY leaves an invalid copy next to the original index.
    if is_leftover(index):
        return Step(_("Drop it"), "", f"DROP INDEX CONCURRENTLY {index};")
    text = _("This does not block reads or writes.")
    return Step(_("Rebuild it"), text, f"REINDEX INDEX CONCURRENTLY {index};")


def _check_payloads(state: DatabaseState) -> Check:
    size = {"size": filesizeformat(state.payload_bytes)}
    finding = Finding(
        _("Many jobs have large arguments: 1 in 20 is over %(size)s.") % size,
        _(
            "PostgreSQL moves large values to a TOAST table, which makes each claim slower. Pass "
            "a row id or a file name instead."
        ),
    )
    return Check(
        "payloads",
        _("Argument size"),
        _("95th percentile: %(size)s") % size,
        _("the 95th percentile is over 2 kB"),
        (finding,) if state.payload_bytes > _MAX_PAYLOAD_BYTES else (),
    )


# The doctor's checks of what ``pgjobs_roles`` has set up.


def check_roles(connection: Executor) -> list[Check]:
    """Check the roles of all processes, whichever role this connection has."""
    return [
        _as_check(
            "grants",
            _("Grants"),
            _("a role lacks a privilege that pgjobs_roles grants"),
            explain_stale_grants(connection),
        ),
        _as_check(
            "policies",
            _("Row-level security policies"),
            _("only some of the tables have them"),
            explain_missing_policies(connection),
        ),
    ]


def _as_check(check_id: str, name: str, rule: str, problems: list[tuple[str, str]]) -> Check:
    findings = tuple(Finding(text, remedy) for text, remedy in problems)
    return Check(
        check_id, name, _("incomplete") if findings else _("none missing"), rule, findings
    )
