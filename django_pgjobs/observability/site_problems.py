"""Problems with workers, the maintenance process, schedules, breakers and the database."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from typing import Final

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from ..conf import get_settings
from ..store.breakers import BreakerState
from ..store.maintenance.database_state import DatabaseState, ServerState
from ..store.monitoring.gates import HeldJobs
from ..store.monitoring.workers import UnresponsiveWorker, Vitals
from ..store.schedules import LateSchedule
from .durations import duration
from .findings import grouped
from .holds import reason_of
from .problems import Problem, Subject, counted, describe
from .server_checks import STALE_AFTER, check_locks, check_server
from .table_checks import check_tables

#: How many of a breaker's keys a problem lists.
_KEYS_NAMED: Final = 3


def problems_of_maintenance(vitals: Vitals) -> Iterator[Problem]:
    if vitals.leader_id is None:
        yield describe(
            _("The maintenance process is not running."),
            _("Start it with manage.py pgjobs_maintain."),
        )
    if vitals.overdue:
        text = ngettext(
            "%(jobs)s job is due but has not become pending.",
            "%(jobs)s jobs are due but have not become pending.",
            vitals.overdue,
        )
        yield describe(
            text % {"jobs": grouped(vitals.overdue)},
            _("Check that a worker or the maintenance process is running, and read its log."),
        )


def unresponsive_worker_problem(worker: UnresponsiveWorker) -> Problem:
    text = ngettext(
        "Worker %(pid)s on %(host)s is unresponsive with %(jobs)s job in flight.",
        "Worker %(pid)s on %(host)s is unresponsive with %(jobs)s jobs in flight.",
        worker.running,
    )
    values = {"pid": worker.pid, "host": worker.hostname, "jobs": grouped(worker.running)}
    again = _("Its leases expire in %(time)s. Its jobs are then retried automatically.")
    return describe(
        text % values,
        again % {"time": duration(worker.lease_left)}
        if worker.lease_left
        else _("Its jobs will be retried automatically."),
        subject=Subject.WORKER,
        name=worker.worker_id,
        tenants=worker.tenants,
        age=worker.silence,
    )


def late_schedule_problem(schedule: LateSchedule) -> Problem:
    if schedule.problem:
        text = _("Schedule '%(name)s' cannot fire: %(problem)s")
        values = {"name": schedule.name, "problem": schedule.problem}
        return describe(text % values, subject=Subject.SCHEDULE, name=schedule.name, is_error=True)
    return describe(
        _("Schedule '%(name)s' is overdue.") % {"name": schedule.name},
        _("Check that the maintenance process is running, and read its log."),
        subject=Subject.SCHEDULE,
        name=schedule.name,
        is_error=True,
        age=schedule.late_by,
    )


def problems_of_breakers(
    breakers: Iterable[BreakerState], held: Mapping[str, HeldJobs]
) -> Iterator[Problem]:
    """Yield a problem for each breaker that is not closed. A keyed breaker's keys share one."""
    keys: defaultdict[str, list[BreakerState]] = defaultdict(list)
    for breaker in breakers:
        if breaker.state != "closed" and breaker.keyed_by is not None:
            keys[breaker.keyed_by].append(breaker)
        elif breaker.state != "closed":
            yield _open_breaker(breaker, held)
    for declared, opened in keys.items():
        if len(opened) == 1:
            yield _open_breaker(opened[0], held)
        else:
            yield _open_keys(declared, opened, held)


def _open_keys(
    declared: str, opened: Sequence[BreakerState], held: Mapping[str, HeldJobs]
) -> Problem:
    jobs = sum(held[key.name].jobs for key in opened if key.name in held)
    first = ", ".join(key.name.partition("/")[2] for key in opened[:_KEYS_NAMED])
    text = ngettext(
        "Breaker '%(name)s' is open for %(keys)s key. Blocked jobs: %(jobs)s.",
        "Breaker '%(name)s' is open for %(keys)s keys. Blocked jobs: %(jobs)s.",
        len(opened),
    )
    return describe(
        text % {"name": declared, "keys": grouped(len(opened)), "jobs": counted(jobs)},
        f"{first} …" if len(opened) > _KEYS_NAMED else f"{first}.",
        subject=Subject.BREAKER,
        name=declared,
        age=max(key.changed_for for key in opened),
    )


def _open_breaker(breaker: BreakerState, counts: Mapping[str, HeldJobs]) -> Problem:
    held = counts.get(breaker.name, HeldJobs(breaker.name, 0))
    values = {
        "name": breaker.name,
        "state": _("open") if breaker.state == "open" else _("half-open"),
        "jobs": counted(held.jobs),
    }
    text = _("Breaker '%(name)s' is %(state)s.")
    if held.jobs:
        text = ngettext(
            "Breaker '%(name)s' is %(state)s and is blocking %(jobs)s job.",
            "Breaker '%(name)s' is %(state)s and is blocking %(jobs)s jobs.",
            held.jobs,
        )
    probes = _("It will let a probe job through in %(time)s.")
    return describe(
        text % values,
        reason_of(breaker),
        probes % {"time": duration(breaker.retry_in)}
        if breaker.retry_in and breaker.state == "open"
        else "",
        subject=Subject.OPEN_BREAKER if breaker.state == "open" else Subject.BREAKER,
        name=breaker.name,
        tenants=held.tenants,
        age=breaker.changed_for,
    )


def problems_of_partitions(strays: Mapping[str, int | None]) -> Iterator[Problem]:
    """Yield a problem for each table whose default partition is missing or should be empty."""
    for table, rows in strays.items():
        if rows is None or (rows and get_settings().maintenance_ddl is not False):
            yield _strays_of(table, rows)


def _strays_of(table: str, rows: int | None) -> Problem:
    if rows is None:
        text = _(
            "%(table)s has no DEFAULT partition. Jobs cannot finish on a day without a partition."
        )
        fix = _("The maintenance process should recreate it. Check its log for errors.")
    else:
        text = _("%(rows)s rows of %(table)s are in the DEFAULT partition instead of a daily one.")
        fix = _(
            "The maintenance process should create the daily partition and move them. Check its "
            "log for errors."
        )
    return describe(text % {"table": table, "rows": rows}, fix)


def problems_of_database(state: DatabaseState | None) -> Iterator[Problem]:
    """Yield the urgent findings of the last database check, unless that check is stale."""
    if state is None or state.age > STALE_AFTER:
        return
    then = _("Checked %(time)s ago. Run manage.py pgjobs_doctor to check again and see the fix.")
    then %= {"time": duration(state.age)}
    for check in (*check_server(state), *check_tables(state)):
        for finding in check.findings:
            yield Problem(finding.text, f"{finding.detail} {then}", Subject.DATABASE)


def problems_of_locks(state: ServerState) -> Iterator[Problem]:
    """Yield a problem for each blocking session, with the SQL that terminates it."""
    for finding in check_locks(state, names_all=True).findings:
        steps = " ".join(f"{step.title}: {step.sql}" for step in finding.steps)
        yield Problem(finding.text, f"{finding.detail} {steps}", Subject.DATABASE, is_error=True)


def tenant_move_problem(tenant: int, age: timedelta) -> Problem:
    return describe(
        _("Tenant %(tenant)s is on hold for a move between shards.") % {"tenant": tenant},
        _("Finish the move with manage.py pgjobs_move_tenant."),
        subject=Subject.TENANT_MOVE,
        age=age,
    )
