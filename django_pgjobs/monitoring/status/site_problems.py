"""Problems with workers, the maintenance process, schedules, breakers and the database.

A problem's ``key`` is the string that identifies it, and its ``cause`` is the key of the problem
that would explain it. Its ``grace`` is how long its alert waits for it to end by itself.

A breaker can open separately for each tenant, webhook host or the like. Each of those *scopes* has
its own ``BreakerState``, whose ``keyed_by`` is the name of the whole breaker. A scope may come
from job arguments, so it is marked as ``private``, and alerts leave it out.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Final

from ...conf import get_settings
from ...schema.gate_names import gate_label
from ...states import KILLED_WHILE_STOPPING
from ...store.gates.breakers import BreakerState
from ...store.maintenance.database_state import DatabaseState, ServerState
from ...store.monitoring.gates import HeldJobs
from ...store.monitoring.queues import QueueState
from ...store.monitoring.stuck import Failures, GateError
from ...store.monitoring.workers import (
    OVERDUE_AT_MOST,
    UnresponsiveWorker,
    UnsyncedSchedules,
    Vitals,
)
from ...store.schedules import LateSchedule
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..database.findings import format_number
from ..database.server_checks import STALE_AFTER, check_locks, check_server
from ..database.table_checks import advice_on_partitions, check_tables
from ..durations import duration
from ..jobs.holds import translate_breaker_reason
from ..wait_reasons import Obstacle, Reason
from .job_problems import describe_release, error_name
from .lateness import Backlog
from .problems import (
    COUNT_AT_MOST,
    Kind,
    Problem,
    Subject,
    build_problem,
    format_job_count,
    problem_key,
)
from .queue_problems import advice_to_start
from .remedies import Remedy, remedy

#: How many of a breaker's scopes, or of a worker's job names, a problem lists.
_MAX_NAMED: Final = 3

#: The most rows to count in a default partition.
DEFAULT_ROWS_AT_MOST: Final = 1_000

#: The grace of a problem that usually ends by itself. It outlasts a default lease, and the time
#: between two checks of the database.
_GRACE: Final = timedelta(seconds=90)

#: How long a worker that was killed while stopping is reported.
_KILLED_WITHIN: Final = timedelta(hours=1)

#: The grace of a missing partition. Maintenance retries after a lock timeout, and meanwhile the
#: DEFAULT partition takes the rows.
_PARTITIONS_GRACE: Final = timedelta(minutes=5)

#: The grace of the database checks that a brief spike can fail, by their id. The other checks
#: measure something that has already lasted.
_GRACE_OF_CHECKS: Final = {"partitions": _PARTITIONS_GRACE, "connections": _GRACE}

#: An error that occurred longer than this before a breaker opened is not the reason for it.
_ERROR_BEFORE: Final = timedelta(minutes=1)


def problems_of_maintenance(vitals: Vitals) -> Iterator[Problem]:
    if vitals.leader_id is None:
        yield build_problem(
            _("The maintenance process is not running."),
            remedy(
                _(
                    "A worker runs it unless its options or role prevent that. Start one, or "
                    "`manage.py pgjobs_maintain`."
                )
            ),
            kind=Kind.MAINTENANCE,
        )
    if vitals.overdue:
        text = ngettext(
            "%(jobs)s job is due but has not become pending.",
            "%(jobs)s jobs are due but have not become pending.",
            vitals.overdue,
        )
        yield build_problem(
            text
            % {
                "jobs": format_job_count(
                    vitals.overdue, has_more=vitals.overdue >= OVERDUE_AT_MOST
                )
            },
            remedy(
                _("Check that a worker or the maintenance process is running, and read its log.")
            ),
            kind=Kind.OVERDUE_JOBS,
            size=vitals.overdue,
            cause=Kind.MAINTENANCE,
        )


def unresponsive_worker_problem(
    worker: UnresponsiveWorker, queues: Sequence[QueueState]
) -> Problem:
    text = ngettext(
        "Worker %(pid)s on %(host)s is unresponsive with %(jobs)s job in flight.",
        "Worker %(pid)s on %(host)s is unresponsive with %(jobs)s jobs in flight.",
        worker.running,
    )
    values = {"pid": worker.pid, "host": worker.hostname, "jobs": format_number(worker.running)}
    if worker.lease_left:
        retry = _("Its leases expire in %(time)s. Its jobs are then retried automatically.")
        retry %= {"time": duration(worker.lease_left)}
    else:
        retry = _("Its jobs will be retried automatically.")
    unserved = [queue.queue_name for queue in queues if queue.running and not queue.workers]
    advice: str | Remedy = ""
    sequels: tuple[str, ...] = ()
    if unserved:
        start = _("No other worker serves %(queues)s.") + " " + advice_to_start()
        advice = remedy(start, queues=", ".join(f"'{name}'" for name in unserved))
        # Once this worker is gone, these problems follow. They continue its alert.
        sequels = (Kind.NO_WORKERS, *(problem_key("queue", name) for name in unserved))
    return build_problem(
        text % values,
        _("In flight: %(names)s.") % {"names": join_first_names(worker.job_names)},
        retry,
        _("A job with no attempts left becomes dead instead."),
        advice,
        remedy(_("If the worker is gone for good, you can recover its jobs now in the admin.")),
        kind=Kind.UNRESPONSIVE_WORKER,
        sequels=sequels,
        key=problem_key("worker", worker.worker_id),
        alert_key=problem_key("host", worker.hostname),
        # Delay the alert if the worker was replaced, because a restart needs no operator. If a job
        # keeps causing restarts, it is reported when it is dead.
        grace=_GRACE if worker.is_replaced else timedelta(0),
        # Without maintenance, nothing recovers the jobs once their leases have expired.
        cause="" if worker.lease_left else Kind.MAINTENANCE,
        subject=Subject.WORKER,
        name=worker.worker_id,
        tenants=worker.tenants,
        age=worker.silence,
        size=worker.running,
    )


def problems_of_shutdowns(failures: Sequence[Failures]) -> Iterator[Problem]:
    """Yield one problem if workers were recently killed during a graceful shutdown."""
    names = [
        failure.job_name
        for failure in failures
        if failure.fingerprint.startswith(KILLED_WHILE_STOPPING)
        and failure.last_age < _KILLED_WITHIN
    ]
    if names:
        yield build_problem(
            _("A worker was killed while stopping, before it could requeue its jobs."),
            _("In flight: %(names)s.") % {"names": join_first_names(names)},
            remedy(_("Lower `SHUTDOWN_TIMEOUT`, or allow more time before SIGKILL.")),
            kind=Kind.KILLED_WHILE_STOPPING,
        )


def join_first_names(names: Iterable[str]) -> str:
    """Return the first few distinct names, and the number of the others."""
    distinct = list(dict.fromkeys(names))
    more = f" (+{format_number(len(distinct) - _MAX_NAMED)})" if len(distinct) > _MAX_NAMED else ""
    return ", ".join(distinct[:_MAX_NAMED]) + more


def late_schedule_problem(schedule: LateSchedule, vitals: Vitals) -> Problem:
    text = _("Schedule '%(name)s' is overdue.")
    if schedule.problem:
        text = _("Schedule '%(name)s' cannot fire: %(problem)s")
    elif vitals.leader_id is None:
        # A new schedule may not be due for hours, but only maintenance works out when it is.
        text = _("Schedule '%(name)s' is waiting for the maintenance process.")
    advice = _("Check that the maintenance process is running, and read its log.")
    return build_problem(
        text % {"name": schedule.name, "problem": schedule.problem},
        "" if schedule.problem else remedy(advice),
        kind=Kind.LATE_SCHEDULE,
        key=problem_key("schedule", schedule.tenant_id, schedule.name),
        tenant_id=schedule.tenant_id,
        cause="" if schedule.problem else Kind.MAINTENANCE,
        subject=Subject.SCHEDULE,
        name=schedule.name,
        is_error=True,
        age=None if schedule.problem else schedule.late_by,
    )


def unsynced_schedules_problem(schedules: UnsyncedSchedules) -> Problem:
    return build_problem(
        _("Schedules differ between the workers' code and the database: %(names)s.")
        % {"names": join_first_names(schedules.names)},
        remedy(
            _(
                "Run `manage.py migrate` with the current code, and restart workers that run "
                "other code."
            )
        ),
        kind=Kind.UNSYNCED_SCHEDULES,
        key=problem_key(Kind.UNSYNCED_SCHEDULES, schedules.owner),
        subject=Subject.SCHEDULE,
        name=schedules.names[0],
        age=schedules.age,
        size=len(schedules.names),
    )


def problems_of_breakers(
    breakers: Sequence[BreakerState], held: Mapping[str, HeldJobs], backlog: Backlog
) -> Iterator[Problem]:
    """Yield a problem for each breaker that is not closed. All its scopes share that problem."""
    opened: defaultdict[str, list[BreakerState]] = defaultdict(list)
    for breaker in breakers:
        if breaker.state != "closed":
            opened[breaker.keyed_by or breaker.name].append(breaker)
    job_names = {breaker.name: breaker.job_names for breaker in breakers}
    for breaker_name, states in opened.items():
        # A breaker that is open as a whole stands for all of its scopes.
        reported = [state for state in states if state.keyed_by is None] or states
        if len(reported) > 1:
            problem = _open_scopes_problem(breaker_name, reported, held)
        else:
            problem = _open_breaker_problem(reported[0], held)
        names = job_names.get(breaker_name, ())
        failures = [failure for failure in backlog.failures if failure.job_name in names]
        errors: Sequence[Failures | GateError] = failures
        if reported[0].keyed_by:
            # Prefer the errors of the jobs that the open scopes block.
            errors = backlog.errors_by_breaker.get(breaker_name) or _shared_by_all_scopes(failures)
        yield _with_latest_error(
            replace(problem, key=problem_key("breaker", breaker_name)), errors
        )


def _shared_by_all_scopes(failures: Sequence[Failures]) -> list[Failures]:
    """Return a scoped breaker's failures if all have the same error class, and otherwise none.

    Their messages are removed, because they may be about another scope than the open one.
    """
    if len({failure.error_class for failure in failures}) > 1:
        return []
    return [replace(failure, message="") for failure in failures]


def _with_latest_error(problem: Problem, failures: Iterable[Failures | GateError]) -> Problem:
    """Add the latest error of a breaker's jobs, unless it is much older than the problem."""
    latest = min(failures, key=lambda failure: failure.last_age, default=None)
    if latest is None or latest.last_age > (problem.age or timedelta(0)) + _ERROR_BEFORE:
        return problem
    error = _("The latest error was %(error)s.") % {"error": error_name(latest.error_class)}
    explained = problem.with_detail(
        problem.facts, error, describe_release(latest.release), *problem.remedies
    )
    return replace(explained, message=latest.message)


def _open_scopes_problem(
    breaker_name: str, opened: Sequence[BreakerState], held: Mapping[str, HeldJobs]
) -> Problem:
    """Report a breaker that is open for several scopes. ``held`` has the jobs each blocks."""
    jobs = sum(held[scope.name].jobs for scope in opened if scope.name in held)
    scope_labels = join_first_names(gate_label(scope.name) for scope in opened) + "."
    text = ngettext(
        "Breaker '%(name)s' is open for %(keys)s key. Blocked jobs: %(jobs)s.",
        "Breaker '%(name)s' is open for %(keys)s keys. Blocked jobs: %(jobs)s.",
        len(opened),
    )
    targets = join_first_names(filter(None, map(_find_outbox_target, opened)))
    return build_problem(
        text
        % {
            "name": breaker_name,
            "keys": format_number(len(opened)),
            "jobs": format_job_count(jobs),
        },
        _("Outbox targets: %(names)s.") % {"names": targets} if targets else "",
        scope_labels,
        kind=Kind.BREAKER,
        private=(scope_labels,),
        subject=Subject.BREAKER,
        name=breaker_name,
        age=max(scope.changed_for for scope in opened),
        size=max(jobs, len(opened)),
    )


def _open_breaker_problem(breaker: BreakerState, counts: Mapping[str, HeldJobs]) -> Problem:
    """Report a breaker that is open or half-open as a whole, or for a single scope."""
    held = counts.get(breaker.name, HeldJobs(breaker.name, 0))
    values = {
        "name": gate_label(breaker.name),
        "state": _("open") if breaker.state == "open" else _("half-open"),
        "jobs": format_job_count(held.jobs),
    }
    text = _("Breaker '%(name)s' is %(state)s.")
    if held.jobs:
        text = ngettext(
            "Breaker '%(name)s' is %(state)s and is blocking %(jobs)s job.",
            "Breaker '%(name)s' is %(state)s and is blocking %(jobs)s jobs.",
            held.jobs,
        )
    probe: str | Remedy = ""
    if breaker.retry_in and breaker.state == "open":
        wait = duration(breaker.retry_in)
        probe = remedy(_("It will let a probe job through in %(time)s."), time=wait)
    return build_problem(
        text % values,
        translate_breaker_reason(breaker),
        probe,
        kind=Kind.BREAKER,
        # Its probe is due, and only the maintenance process starts one.
        cause=Kind.MAINTENANCE if breaker.is_due else "",
        private=(_private_scope(breaker),) if breaker.keyed_by else (),
        subject=Subject.OPEN_BREAKER if breaker.state == "open" else Subject.BREAKER,
        name=breaker.name,
        tenants=held.tenants,
        has_more=held.jobs >= COUNT_AT_MOST,
        age=breaker.changed_for,
        size=max(held.jobs, 1),
    )


def _private_scope(breaker: BreakerState) -> str:
    """Return the part of a scoped breaker's label that comes from the arguments of jobs."""
    label = gate_label(breaker.name)
    if target := _find_outbox_target(breaker):
        # The label is "outbox (TARGET)" or "outbox (TARGET, HOST)".
        public = gate_label(f'outbox/"{target}"').removesuffix(")")
        host = label.removeprefix(public).removeprefix(", ").removesuffix(")")
        # Redacting a host that is named like its target would hide the target too.
        return "" if host == target else host
    # Drop the breaker's name, and the separator after it.
    return label.removeprefix(breaker.keyed_by or "")[1:]


def _find_outbox_target(breaker: BreakerState) -> str | None:
    """Return the target of an outbox's breaker. Its name is from the settings, so not private."""
    for target in get_settings().outbox or ():
        if breaker.name.startswith(f"outbox/{json.dumps(target, ensure_ascii=False)},"):
            return target
    return None


def problems_of_partitions(
    default_rows: Mapping[str, int | None], vitals: Vitals, database: DatabaseState | None
) -> Iterator[Problem]:
    """Yield a problem for each table whose default partition is missing or should be empty."""
    # ``default_rows`` counts the rows in each default partition, or is None if that is missing.
    # Rows get there when daily partitions are missing, which the database check reports.
    missing_days_key = problem_key(Kind.DATABASE, "partitions")
    cause = missing_days_key if vitals.leader_id else Kind.MAINTENANCE
    # Rows in these large default partitions are no problem: they stay there until they expire.
    large = database.large_defaults if database else []
    for table, rows in default_rows.items():
        if rows is None:
            yield _default_partition_problem(table, rows)
        elif rows and table not in large and get_settings().maintenance_ddl is not False:
            problem = _default_partition_problem(
                table, format_job_count(rows, has_more=rows >= DEFAULT_ROWS_AT_MOST)
            )
            yield replace(
                problem, cause=cause, alert_key=missing_days_key, grace=_PARTITIONS_GRACE
            )


def _default_partition_problem(table: str, rows: str | None) -> Problem:
    """Report the rows in a table's DEFAULT partition or, if ``rows`` is None, its absence."""
    if rows is None:
        text = _(
            "%(table)s has no DEFAULT partition. Jobs cannot finish on a day without a partition."
        )
        fix = _("The maintenance process should recreate it. Check its log for errors.")
    else:
        text = _("%(rows)s rows of %(table)s are in the DEFAULT partition instead of a daily one.")
        fix = advice_on_partitions()
    return build_problem(
        text % {"table": table, "rows": rows},
        remedy(fix),
        kind=Kind.PARTITIONS,
        key=problem_key(Kind.PARTITIONS, table),
        cause=Kind.MAINTENANCE,
    )


def problems_of_database(state: DatabaseState | None) -> Iterator[Problem]:
    """Yield the urgent findings of the last database check, unless that check is stale."""
    if state is None or state.age > STALE_AFTER:
        return
    checked = _("Checked %(time)s ago.") % {"time": duration(state.age)}
    for check in (*check_server(state), *check_tables(state)):
        for number, finding in enumerate(check.findings, start=1):
            key = problem_key(Kind.DATABASE, check.id)
            if number > 1:
                key = problem_key(key, number)
            yield build_problem(
                finding.text,
                finding.detail,
                checked,
                remedy(_("Run `manage.py pgjobs_doctor` to check again and see the fix.")),
                subject=Subject.DATABASE,
                kind=Kind.DATABASE,
                key=key,
                grace=_GRACE_OF_CHECKS.get(check.id, timedelta(0)),
            )


def problems_of_locks(state: ServerState) -> Iterator[Problem]:
    """Yield a problem for each blocking session, with the SQL that terminates it."""
    for finding in check_locks(state, names_all=True).findings:
        yield build_problem(
            finding.text,
            finding.detail,
            *(Remedy((f"{step.title}: ", step.sql)) for step in finding.steps),
            subject=Subject.DATABASE,
            is_error=True,
            kind=Kind.DATABASE,
        )


def tenant_move_problem(tenant: int, age: timedelta) -> Problem:
    reason = Reason(Obstacle.TENANT_MOVE, {"tenant": tenant})
    return build_problem(
        reason.text,
        reason.remedy,
        kind=Kind.TENANT_MOVE,
        key=problem_key(Kind.TENANT_MOVE, tenant),
        subject=Subject.TENANT_MOVE,
        tenant_id=tenant,
        age=age,
    )
