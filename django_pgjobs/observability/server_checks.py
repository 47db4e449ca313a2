"""Checks of the server: transactions, locks, slots, connections, timeouts, transaction ids.

Pure functions of what maintenance or the doctor has written down.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from django.template.defaultfilters import filesizeformat
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from ..store.maintenance.database_state import Blocker, OpenTransaction, ServerState
from ..store.shards.moves import MOVE
from .durations import age_of, duration
from .findings import Check, Finding, Step, grouped

#: Transactions begun since the oldest one that vacuum has to wait for.
OLD_HORIZON: Final = 1_000_000

#: Statements of jobs wait for a quarter of a second and are tried again. Some of a deployment wait
#: for longer, and are well.
LONGEST_BLOCK: Final = timedelta(seconds=10)

LONGEST_IDLE: Final = timedelta(minutes=10)
MOST_WAL: Final = 2**30
_MOST_CONNECTIONS: Final = 0.8
_IDS: Final = 2**31
_FEWEST_IDS: Final = 1_000_000_000
_MOST_NOTIFICATIONS: Final = 0.5

#: ALTER SYSTEM has no effect without it.
_RELOAD: Final = "SELECT pg_reload_conf();"

#: Maintenance looks once a minute.
OLDEST_LOOK: Final = timedelta(minutes=3)


def check_server(state: ServerState, *, names_all_locks: bool = False) -> list[Check]:
    """Return what concerns the whole server, or the sessions on it.

    Args:
        state: of the server.
        names_all_locks: also those that are young, or whose age is hidden.
    """
    return [
        _check_vacuum(state),
        check_locks(state, names_all=names_all_locks),
        _check_slots(state),
        _check_connections(state),
        _check_ids(state),
        _check_notifications(state),
        _check_maintenance(state),
    ]


def _check_vacuum(state: ServerState) -> Check:
    oldest = max((found.transactions for found in state.open), default=0)
    held = ngettext("for %(count)s transaction", "for %(count)s transactions", oldest)
    return Check(
        "vacuum",
        _("Vacuum held back"),
        held % {"count": grouped(oldest)} if oldest else _("no"),
        _("for over 1,000,000 transactions, or by one that is idle for 10 min"),
        tuple(_holder(found) for found in state.open if _is_too_old(found)),
    )


def _is_too_old(found: OpenTransaction) -> bool:
    is_forgotten = found.is_idle and age_of(found.since) > LONGEST_IDLE
    return found.transactions > OLD_HORIZON or is_forgotten


def _holder(found: OpenTransaction) -> Finding:
    values = {
        "name": found.name,
        "time": duration(age_of(found.since)),
        "application": found.application or _("A session"),
        "owner": found.owner,
        "client": found.client or _("the server itself"),
    }
    text, detail = _words_of(found)
    held = _("Rows that %(count)s transactions have deleted since cannot be removed.")
    return Finding(
        text % values,
        f"{detail % values} {held % {'count': grouped(found.transactions)}}".strip(),
        tuple(_steps_against(found)),
        found.query,
    )


def _words_of(found: OpenTransaction) -> tuple[str, str]:
    session = _("%(application)s of %(owner)s on %(client)s, process %(name)s.")
    match found.kind:
        case "prepared":
            return _("A prepared transaction has held back vacuum for %(time)s."), "%(name)s."
        case "slot":
            return _("The replication slot %(name)s holds back vacuum."), ""
        case "standby":
            return _("A query on a standby holds back vacuum."), session
        case _ if found.is_idle:
            return _("An idle transaction has held back vacuum for %(time)s."), session
    return _("A query has held back vacuum for %(time)s."), session


def _steps_against(found: OpenTransaction) -> Iterator[Step]:
    end, prevent = _("End it"), _("Let it not happen again")
    undone = _("What it has written is undone.")
    match found.kind:
        case "prepared" if found.name.startswith(f"'{MOVE} "):
            # Not by hand: a rollback may double the tenant's jobs, and a commit lose them.
            yield Step(end, _("End it with manage.py pgjobs_move_tenant."), "")
        case "prepared":
            yield Step(end, undone, f"ROLLBACK PREPARED {found.name};")
        case "slot" if found.is_idle:
            text = _("Whoever reads it has to begin anew.")
            yield Step(end, text, f"SELECT pg_drop_replication_slot({found.name});")
        # A slot cannot be dropped while its standby is connected.
        case "standby" | "slot":
            text = _("On the standby: from now on its long queries may be cancelled.")
            yield Step(prevent, text, f"ALTER SYSTEM SET hot_standby_feedback = off;\n{_RELOAD}")
        case _ if found.is_idle:
            yield Step(end, undone, f"SELECT pg_terminate_backend({found.name});")
            text = _("From now on PostgreSQL ends such transactions of this role by itself.")
            setting = "idle_in_transaction_session_timeout = '10min'"
            yield Step(prevent, text, f"ALTER ROLE {found.owner} SET {setting};")
        case _:
            yield Step(end, undone, f"SELECT pg_cancel_backend({found.name});")


def check_locks(state: ServerState, *, names_all: bool) -> Check:
    """Check for sessions that block the tables of jobs; with ``names_all``, young locks too."""
    waiting = sum(found.waiting for found in state.blockers)
    sessions = ngettext("%(count)s session waits", "%(count)s sessions wait", waiting)
    # As of the look: a lock that was young then has probably gone, not grown old.
    ages = [
        (found, max(age_of(found.since) - state.age, timedelta(0))) for found in state.blockers
    ]
    return Check(
        "locks",
        _("Locks on the tables of jobs"),
        sessions % {"count": grouped(waiting)} if waiting else _("nobody waits"),
        _("others have waited for 10 s, or a whole table has been locked for so long"),
        tuple(_blocker(found, age) for found, age in ages if names_all or age >= LONGEST_BLOCK),
    )


def _blocker(found: Blocker, age: timedelta) -> Finding:
    values = {
        "name": found.pid,
        "time": duration(age),
        "table": found.table_name,
        "application": found.application or _("A session"),
        "owner": found.owner,
        "client": found.client or _("the server itself"),
        "waiting": grouped(found.waiting),
    }
    text = (
        _("The table %(table)s has been locked for %(time)s.")
        if found.table_name
        else _("Sessions have waited for %(time)s for a lock that another one has or awaits.")
    )
    if found.table_name and age < LONGEST_BLOCK:
        text = _("The table %(table)s is locked.")
    detail = _("%(application)s of %(owner)s on %(client)s, process %(name)s.")
    steps = (
        Step(
            _("End it"),
            _("What it has written is undone."),
            f"SELECT pg_terminate_backend({found.pid});",
        ),
    )
    others = ngettext("%(waiting)s waits for it.", "%(waiting)s wait for it.", found.waiting)
    waiting = others % values if found.waiting else ""
    return Finding(text % values, f"{detail % values} {waiting}".rstrip(), steps, found.query)


def _check_slots(state: ServerState) -> Check:
    keep = Step(
        _("Let it not happen again"),
        _("A slot that is further behind is given up."),
        f"ALTER SYSTEM SET max_slot_wal_keep_size = '50GB';\n{_RELOAD}",
    )
    return Check(
        "slots",
        _("Unused replication slots"),
        grouped(len(state.unused_slots)),
        _("one keeps over 1 GiB of WAL"),
        tuple(
            Finding(
                _("The replication slot %(name)s is not used.") % {"name": slot.name},
                _("%(size)s of WAL are kept for it, and the disk may become full.")
                % {"size": filesizeformat(slot.bytes)},
                (
                    Step(
                        _("Remove it"),
                        _("Whoever reads it has to begin anew."),
                        f"SELECT pg_drop_replication_slot({slot.name});",
                    ),
                    keep,
                ),
            )
            for slot in state.unused_slots
            if slot.bytes > MOST_WAL
        ),
    )


def _check_connections(state: ServerState) -> Check:
    used, allowed = state.connections.used, state.connections.allowed
    values = {"used": used, "allowed": allowed, "workers": state.connections.workers}
    finding = Finding(
        _("%(used)d of %(allowed)d connections are in use.") % values,
        _("When there are none left, neither pages nor workers can begin."),
        (
            Step(
                _("See who has them"),
                "",
                "SELECT usename, application_name, state, count(*) FROM pg_stat_activity\n"
                "GROUP BY 1, 2, 3 ORDER BY 4 DESC;",
            ),
        ),
    )
    return Check(
        "connections",
        _("Connections"),
        _("%(used)d of %(allowed)d, %(workers)d of them of workers") % values,
        _("over 80 %"),
        (finding,) if used > allowed * _MOST_CONNECTIONS else (),
    )


def _check_ids(state: ServerState) -> Check:
    left = {"left": grouped(_IDS - state.oldest_id)}
    finding = Finding(
        _("Only %(left)s transaction ids are left.") % left,
        _("Without any, PostgreSQL refuses to write."),
        (
            Step(
                _("See which database is oldest"),
                "",
                "SELECT datname, age(datfrozenxid) FROM pg_database ORDER BY 2 DESC;",
            ),
            Step(_("Free them there"), _("Nothing has to wait for it."), "VACUUM (FREEZE);"),
        ),
    )
    return Check(
        "ids",
        _("Transaction ids left"),
        left["left"],
        _("under 1,000,000,000"),
        (finding,) if _IDS - state.oldest_id < _FEWEST_IDS else (),
    )


def _check_notifications(state: ServerState) -> Check:
    share = {"share": round(100 * state.notifications)}
    finding = Finding(
        _("The queue of notifications is full to %(share)d %%.") % share,
        _(
            "When it is full, no transaction can commit that wakes a worker. Some session that "
            "listens has been in a transaction for long."
        ),
        (
            Step(
                _("Find it"),
                "",
                "SELECT pid, application_name, xact_start FROM pg_stat_activity\n"
                "WHERE state LIKE 'idle in transaction%' ORDER BY xact_start;",
            ),
        ),
    )
    return Check(
        "notifications",
        _("Queue of notifications"),
        _("%(share)d %%") % share,
        _("over 50 %"),
        (finding,) if state.notifications > _MOST_NOTIFICATIONS else (),
    )


def _check_maintenance(state: ServerState) -> Check:
    ago = {"time": duration(state.age)}
    finding = Finding(
        _("Maintenance has not looked at the database for %(time)s.") % ago,
        _("What stands here is as old."),
    )
    return Check(
        "maintenance",
        _("Last look"),
        _("%(time)s ago") % ago,
        _("over 3 min ago"),
        (finding,) if state.age > OLDEST_LOOK else (),
    )
