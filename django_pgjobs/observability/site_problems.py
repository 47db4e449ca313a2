"""Problems of workers, maintenance, schedules, breakers and the database."""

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
from .server_checks import OLDEST_LOOK, check_locks, check_server
from .table_checks import check_tables

#: Keys of a breaker that a problem names.
_KEYS_NAMED: Final = 3


def problems_of_maintenance(vitals: Vitals) -> Iterator[Problem]:
    if vitals.leader_id is None:
        yield describe(_("No maintenance runs."), _("Start manage.py pgjobs_maintain."))
    if vitals.overdue:
        text = ngettext(
            "%(jobs)s waiting job is due and has not been staged.",
            "%(jobs)s waiting jobs are due and have not been staged.",
            vitals.overdue,
        )
        yield describe(
            text % {"jobs": grouped(vitals.overdue)},
            _("Workers and maintenance do that: see whether any runs, and their logs."),
        )


def silence_of(worker: UnresponsiveWorker) -> Problem:
    text = ngettext(
        "Worker %(pid)s on %(host)s is silent and has %(jobs)s job.",
        "Worker %(pid)s on %(host)s is silent and has %(jobs)s jobs.",
        worker.running,
    )
    values = {"pid": worker.pid, "host": worker.hostname, "jobs": grouped(worker.running)}
    again = _("Their leases end in %(time)s; soon after, they run again by themselves.")
    return describe(
        text % values,
        again % {"time": duration(worker.lease_left)}
        if worker.lease_left
        else _("They run again by themselves."),
        subject=Subject.WORKER,
        name=worker.worker_id,
        tenants=worker.tenants,
        age=worker.silence,
    )


def lateness_of(schedule: LateSchedule) -> Problem:
    if schedule.problem:
        text = _("The schedule '%(name)s' cannot be fired: %(problem)s")
        values = {"name": schedule.name, "problem": schedule.problem}
        return describe(text % values, subject=Subject.SCHEDULE, name=schedule.name, is_error=True)
    return describe(
        _("The schedule '%(name)s' has not fired.") % {"name": schedule.name},
        _("Check that maintenance runs, and look at its log."),
        subject=Subject.SCHEDULE,
        name=schedule.name,
        is_error=True,
        age=schedule.late_by,
    )


def problems_of_breakers(
    breakers: Iterable[BreakerState], held: Mapping[str, HeldJobs]
) -> Iterator[Problem]:
    """Yield a problem for each breaker that is not closed, and one for all keys of another."""
    keys: defaultdict[str, list[BreakerState]] = defaultdict(list)
    for breaker in breakers:
        if breaker.state != "closed" and breaker.keyed_by is not None:
            keys[breaker.keyed_by].append(breaker)
        elif breaker.state != "closed":
            yield _openness_of(breaker, held)
    for declared, opened in keys.items():
        if len(opened) == 1:
            yield _openness_of(opened[0], held)
        else:
            yield _openness_for_keys(declared, opened, held)


def _openness_for_keys(
    declared: str, opened: Sequence[BreakerState], held: Mapping[str, HeldJobs]
) -> Problem:
    jobs = sum(held[key.name].jobs for key in opened if key.name in held)
    first = ", ".join(key.name.partition("/")[2] for key in opened[:_KEYS_NAMED])
    text = ngettext(
        "The breaker '%(name)s' is open for %(keys)s key. Jobs held back: %(jobs)s.",
        "The breaker '%(name)s' is open for %(keys)s keys. Jobs held back: %(jobs)s.",
        len(opened),
    )
    return describe(
        text % {"name": declared, "keys": grouped(len(opened)), "jobs": counted(jobs)},
        f"{first} …" if len(opened) > _KEYS_NAMED else f"{first}.",
        subject=Subject.BREAKER,
        name=declared,
        age=max(key.changed_for for key in opened),
    )


def _openness_of(breaker: BreakerState, counts: Mapping[str, HeldJobs]) -> Problem:
    held = counts.get(breaker.name, HeldJobs(breaker.name, 0))
    values = {
        "name": breaker.name,
        "state": _("open") if breaker.state == "open" else _("half-open"),
        "jobs": counted(held.jobs),
    }
    text = _("The breaker '%(name)s' is %(state)s.")
    if held.jobs:
        text = ngettext(
            "The breaker '%(name)s' is %(state)s, and holds back %(jobs)s job.",
            "The breaker '%(name)s' is %(state)s, and holds back %(jobs)s jobs.",
            held.jobs,
        )
    probes = _("It lets a job through again in %(time)s.")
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
    """Yield a problem for each table whose DEFAULT partition is missing or should be empty."""
    for table, rows in strays.items():
        if rows is None or (rows and get_settings().maintenance_ddl is not False):
            yield _strays_of(table, rows)


def _strays_of(table: str, rows: int | None) -> Problem:
    if rows is None:
        text = _(
            "%(table)s has no DEFAULT partition: on a day without a partition no job could end."
        )
        remedy = _("Maintenance creates it again; its log shows what prevents that.")
    else:
        text = _("%(rows)s rows of %(table)s have no partition of their day.")
        remedy = _(
            "Maintenance moves them when it creates the partition; its log shows what prevents "
            "that."
        )
    return describe(text % {"table": table, "rows": rows}, remedy)


def problems_of_database(state: DatabaseState | None) -> Iterator[Problem]:
    """Yield the urgent findings, unless they are so old that they may not be true any more."""
    if state is None or state.age > OLDEST_LOOK:
        return
    then = _("So it was %(time)s ago; manage.py pgjobs_doctor looks now, and says how to end it.")
    then %= {"time": duration(state.age)}
    for check in (*check_server(state), *check_tables(state)):
        for finding in check.findings:
            yield Problem(finding.text, f"{finding.detail} {then}", Subject.DATABASE)


def problems_of_locks(state: ServerState) -> Iterator[Problem]:
    """Yield a problem for each blocking session, with the SQL that terminates it."""
    for finding in check_locks(state, names_all=True).findings:
        steps = " ".join(f"{step.title}: {step.sql}" for step in finding.steps)
        yield Problem(finding.text, f"{finding.detail} {steps}", Subject.DATABASE, is_error=True)


def hold_of(tenant: int, age: timedelta) -> Problem:
    """Return the problem of a tenant whose move has not ended."""
    return describe(
        _("The jobs of tenant %(tenant)s are held for a move.") % {"tenant": tenant},
        _("End it with manage.py pgjobs_move_tenant."),
        subject=Subject.TENANT_MOVE,
        age=age,
    )
