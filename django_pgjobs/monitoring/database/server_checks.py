"""Checks of the server: transactions, locks, replication, connections, transaction ids.

These are pure functions of the state that the maintenance process or the doctor recorded.
``state.age`` is how long ago that was.

``state.open`` has whatever may hold back vacuum. Despite its class, ``OpenTransaction``, that may
also be a prepared transaction, a replication slot or a standby, as its ``kind`` says. Its
``transactions`` is how many transactions it is behind, and a session's ``name`` is its process id.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from django.template.defaultfilters import filesizeformat

from ...store.maintenance.database_state import Blocker, OpenTransaction, ServerState
from ...store.shards.moves import MOVE_NAME_PREFIX
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..durations import duration, time_since
from .findings import Check, Finding, Step, configure_server, format_number

#: Vacuum counts as held back when the xmin horizon is this many transactions old.
MAX_HORIZON_AGE: Final = 1_000_000

#: Our own statements wait 250 ms for a lock and then retry. A project's statements may wait
#: longer than that without anything being wrong.
LONGEST_BLOCK: Final = timedelta(seconds=10)

LONGEST_IDLE: Final = timedelta(minutes=10)
MAX_RETAINED_WAL: Final = 2**30
_MAX_CONNECTION_SHARE: Final = 0.8
_LONGEST_LAG: Final = timedelta(minutes=1)
_TRANSACTION_IDS: Final = 2**31
_MIN_TRANSACTION_IDS_LEFT: Final = 1_000_000_000
_MAX_NOTIFY_QUEUE_SHARE: Final = 0.5

#: The maintenance process checks the database once a minute.
STALE_AFTER: Final = timedelta(minutes=3)


def check_server(state: ServerState, *, names_all_locks: bool = False) -> list[Check]:
    """Check the server and its sessions. ``names_all_locks`` also reports recent locks."""
    return [
        _check_vacuum(state),
        check_locks(state, names_all=names_all_locks),
        _check_replication_slots(state),
        _check_replication(state),
        _check_connections(state),
        _check_transaction_ids(state),
        _check_notifications(state),
        _check_maintenance(state),
    ]


def _check_vacuum(state: ServerState) -> Check:
    oldest = max((transaction.transactions for transaction in state.open), default=0)
    behind = ngettext("%(count)s transaction behind", "%(count)s transactions behind", oldest)
    return Check(
        "vacuum",
        _("Vacuum held back"),
        behind % {"count": format_number(oldest)} if oldest else _("no"),
        _("over 1,000,000 transactions behind, or a transaction is idle for 10 min"),
        tuple(
            _vacuum_finding(transaction)
            for transaction in state.open
            if _is_too_old(transaction, state.age)
        ),
    )


def _is_too_old(transaction: OpenTransaction, checked_ago: timedelta) -> bool:
    # Use the transaction's age at the time of the check, because it may have ended since.
    is_abandoned = (
        transaction.is_idle and time_since(transaction.since) - checked_ago > LONGEST_IDLE
    )
    return transaction.transactions > MAX_HORIZON_AGE or is_abandoned


def _vacuum_finding(transaction: OpenTransaction) -> Finding:
    values = {
        "name": transaction.name,
        "time": duration(time_since(transaction.since)),
        "application": transaction.application or _("Unnamed session"),
        "owner": transaction.owner,
        "client": transaction.client or _("the database host"),
    }
    text, detail = _vacuum_messages(transaction)
    effect = _("Vacuum cannot remove rows that the last %(count)s transactions deleted.")
    effect %= {"count": format_number(transaction.transactions)}
    return Finding(
        text % values,
        f"{detail % values} {effect}".strip(),
        tuple(_vacuum_steps(transaction)),
        transaction.query,
    )


def _vacuum_messages(transaction: OpenTransaction) -> tuple[str, str]:
    """Return the templates of a finding's summary and its detail."""
    session = _("%(application)s (role %(owner)s, from %(client)s, pid %(name)s).")
    match transaction.kind:
        case "prepared":
            return _("A prepared transaction has held back vacuum for %(time)s."), "%(name)s."
        case "slot":
            return _("Replication slot %(name)s is holding back vacuum."), ""
        case "standby":
            return _("A query on a standby is holding back vacuum."), session
        case _ if transaction.is_idle:
            return _("An idle transaction has held back vacuum for %(time)s."), session
    return _("A query has held back vacuum for %(time)s."), session


def _vacuum_steps(transaction: OpenTransaction) -> Iterator[Step]:
    prevent = _("Prevent this in the future")
    undone = _("Its uncommitted changes are rolled back.")
    match transaction.kind:
        case "prepared" if transaction.name.startswith(f"'{MOVE_NAME_PREFIX} "):
            # Suggest no SQL: a rollback could duplicate the tenant's jobs, and a commit lose them.
            yield Step(_("Finish the tenant move"), _("Run manage.py pgjobs_move_tenant."), "")
        case "prepared":
            yield Step(_("Roll it back"), undone, f"ROLLBACK PREPARED {transaction.name};")
        case "slot" if transaction.is_idle:
            yield _drop_slot(transaction.name)
        # A slot cannot be dropped while its standby is connected.
        case "standby" | "slot":
            text = _("Run this on the standby. Long queries there may then be cancelled.")
            yield configure_server(prevent, text, hot_standby_feedback="off")
        case _ if transaction.is_idle:
            yield _terminate(transaction.name)
            text = _("PostgreSQL will then terminate this role's idle transactions automatically.")
            setting = "idle_in_transaction_session_timeout = '10min'"
            yield Step(prevent, text, f"ALTER ROLE {transaction.owner} SET {setting};")
        case _:
            yield Step(
                _("Cancel the query"), undone, f"SELECT pg_cancel_backend({transaction.name});"
            )


def _terminate(pid: int | str) -> Step:
    undone = _("Its uncommitted changes are rolled back.")
    # The caveat is in the title, because some messages leave out a step's text.
    title = _("Terminate the session (behind Pgpool-II, stop its client instead)")
    return Step(title, undone, f"SELECT pg_terminate_backend({pid});")


def _drop_slot(name: str) -> Step:
    text = _("The standby or subscriber that uses it will have to be set up again.")
    return Step(_("Drop the slot"), text, f"SELECT pg_drop_replication_slot({name});")


def check_locks(state: ServerState, *, names_all: bool) -> Check:
    """Find sessions that block the job tables.

    With ``names_all``, also report locks that are recent or whose age is hidden from our role.
    """
    waiting = sum(blocker.waiting for blocker in state.blockers)
    sessions = ngettext("%(count)s session waiting", "%(count)s sessions waiting", waiting)
    # Use the age at the time of the check: a lock that was new then has probably been released.
    ages = [
        (blocker, max(time_since(blocker.since) - state.age, timedelta(0)))
        for blocker in state.blockers
    ]
    return Check(
        "locks",
        _("Locks on the job tables"),
        sessions % {"count": format_number(waiting)} if waiting else _("no sessions waiting"),
        _("a session has waited for 10 s, or a whole table has been locked for 10 s"),
        tuple(
            _lock_finding(blocker, age)
            for blocker, age in ages
            if names_all or age >= LONGEST_BLOCK
        ),
    )


def _lock_finding(blocker: Blocker, age: timedelta) -> Finding:
    values = {
        "name": blocker.pid,
        "time": duration(age),
        "table": blocker.table_name,
        "application": blocker.application or _("Unnamed session"),
        "owner": blocker.owner,
        "client": blocker.client or _("the database host"),
        "waiting": format_number(blocker.waiting),
    }
    if not blocker.table_name:
        text = _("A session has been blocking other sessions for %(time)s.")
    elif age < LONGEST_BLOCK:
        text = _("Table %(table)s is locked.")
    else:
        text = _("Table %(table)s has been locked for %(time)s.")
    detail = _("%(application)s (role %(owner)s, from %(client)s, pid %(name)s).")
    others = ngettext(
        "It is blocking %(waiting)s session.",
        "It is blocking %(waiting)s sessions.",
        blocker.waiting,
    )
    waiting = others % values if blocker.waiting else ""
    steps = (_terminate(blocker.pid),)
    return Finding(text % values, f"{detail % values} {waiting}".rstrip(), steps, blocker.query)


def _check_replication_slots(state: ServerState) -> Check:
    cap_retained_wal = configure_server(
        _("Prevent this in the future"),
        _("PostgreSQL will invalidate a slot that falls further behind than this."),
        max_slot_wal_keep_size="'50GB'",
    )
    return Check(
        "slots",
        _("Unused replication slots"),
        format_number(len(state.unused_slots)),
        _("a slot retains over 1 GiB of WAL"),
        tuple(
            Finding(
                _("Replication slot %(name)s is unused.") % {"name": slot.name},
                _("It retains %(size)s of WAL, which may fill the disk.")
                % {"size": filesizeformat(slot.bytes)},
                (_drop_slot(slot.name), cap_retained_wal),
            )
            for slot in state.unused_slots
            if slot.bytes > MAX_RETAINED_WAL
        ),
    )


def _check_replication(state: ServerState) -> Check:
    """Judge by the flush lag, because a standby may delay its replay on purpose."""
    flush = timedelta(seconds=state.flush_lag or 0)
    lags = {"flush": duration(flush), "replay": duration(timedelta(seconds=state.replay_lag or 0))}
    finding = Finding(
        _("Replication is %(flush)s behind.") % lags,
        _("A failover now would lose the jobs enqueued in that time, and repeat those that ran."),
        (
            Step(
                _("Find the standby"),
                "",
                "SELECT application_name, client_addr, state, flush_lag, replay_lag\n"
                "FROM pg_stat_replication ORDER BY flush_lag DESC NULLS LAST;",
            ),
        ),
    )
    return Check(
        "replication",
        _("Replication lag"),
        _("no standby visible")
        if state.flush_lag is None
        else _("%(flush)s until stored, %(replay)s until replayed") % lags,
        _("over 1 min until stored"),
        (finding,) if flush > _LONGEST_LAG else (),
    )


def _check_connections(state: ServerState) -> Check:
    used = state.connections.used
    allowed = state.connections.allowed
    values = {"used": used, "allowed": allowed, "workers": state.connections.workers}
    finding = Finding(
        _("%(used)d of %(allowed)d connections are in use.") % values,
        _("When they run out, neither web requests nor workers can connect."),
        (
            Step(
                _("See what is using them"),
                "",
                "SELECT usename, application_name, state, count(*) FROM pg_stat_activity\n"
                "GROUP BY 1, 2, 3 ORDER BY 4 DESC;",
            ),
        ),
    )
    return Check(
        "connections",
        _("Connections"),
        _("%(used)d of %(allowed)d in use, %(workers)d by workers") % values,
        _("over 80 %"),
        (finding,) if used > allowed * _MAX_CONNECTION_SHARE else (),
    )


def _check_transaction_ids(state: ServerState) -> Check:
    values = {"left": format_number(_TRANSACTION_IDS - state.oldest_id)}
    finding = Finding(
        _("Only %(left)s transaction IDs are left before wraparound.") % values,
        _("When they run out, PostgreSQL rejects all writes."),
        (
            Step(
                _("Find the database with the oldest transaction ID"),
                "",
                "SELECT datname, age(datfrozenxid) FROM pg_database ORDER BY 2 DESC;",
            ),
            Step(
                _("Vacuum that database"),
                _("This does not block reads or writes."),
                "VACUUM (FREEZE);",
            ),
        ),
    )
    return Check(
        "ids",
        _("Transaction IDs left"),
        values["left"],
        _("under 1,000,000,000"),
        (finding,) if _TRANSACTION_IDS - state.oldest_id < _MIN_TRANSACTION_IDS_LEFT else (),
    )


def _check_notifications(state: ServerState) -> Check:
    share = {"share": round(100 * state.notifications)}
    finding = Finding(
        _("The NOTIFY queue is %(share)d%% full.") % share,
        _(
            "When it is full, transactions that wake a worker cannot commit. The cause is a "
            "listening session with a long-running transaction."
        ),
        (
            Step(
                _("Find the session"),
                "",
                "SELECT pid, application_name, xact_start FROM pg_stat_activity\n"
                "WHERE state LIKE 'idle in transaction%' ORDER BY xact_start;",
            ),
        ),
    )
    return Check(
        "notifications",
        _("NOTIFY queue"),
        _("%(share)d %%") % share,
        _("over 50 %"),
        (finding,) if state.notifications > _MAX_NOTIFY_QUEUE_SHARE else (),
    )


def _check_maintenance(state: ServerState) -> Check:
    ago = {"time": duration(state.age)}
    finding = Finding(
        _("The maintenance process has not checked the database for %(time)s.") % ago,
        _("These results are from that last check and may be out of date."),
    )
    return Check(
        "maintenance",
        _("Last check"),
        _("%(time)s ago") % ago,
        _("over 3 min ago"),
        (finding,) if state.age > STALE_AFTER else (),
    )
