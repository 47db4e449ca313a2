"""Health check: the state of queues, workers and maintenance, and a list of problems.

``read_health_data`` runs the queries, and ``HealthData`` derives the problems from their results.
The other modules of this package each find and word some of them. A problem's ``key`` is the
string that identifies it. A *symptom* is a problem that another one causes.
"""

from __future__ import annotations

import dataclasses
from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from typing import Any

import psycopg

from ...conf import PgJobsSettings, get_settings
from ...cron.policies import ON_TIME
from ...schema.gate_names import BREAKER, LIMIT
from ...states import EXPIRED_FINGERPRINT
from ...store.execute import Executor
from ...store.gates.breakers import BreakerState, read_breakers
from ...store.maintenance.database_state import DatabaseState, read_database_state
from ...store.maintenance.epochs import Epochs, read_epochs
from ...store.maintenance.partitions import PARTITIONED, count_default_rows, measure_defaults
from ...store.monitoring.errors import (
    DeadJobs,
    RefusedJobs,
    has_unchecked_dead_jobs,
    list_dead_jobs,
    list_muted_errors,
    search_all_dead_jobs,
)
from ...store.monitoring.gates import HeldJobs, count_held, count_waiting
from ...store.monitoring.queues import QueueState, read_queues, read_waits
from ...store.monitoring.server import (
    ClockStall,
    ServerMode,
    list_clock_stalls,
    read_now,
    read_only,
    read_server_mode,
)
from ...store.monitoring.stuck import BlockedJobs, Failures, list_scheduled_names
from ...store.monitoring.undone import list_expired_jobs
from ...store.monitoring.workers import (
    CrashedWorker,
    UnresponsiveWorker,
    UnsyncedSchedules,
    Vitals,
    list_unresponsive_workers,
    list_unsynced_schedules,
    read_vitals,
)
from ...store.operations.pauses import JobPauseState, read_job_pauses
from ...store.schedules import LateSchedule, list_late_schedules
from ...store.shards.ids import list_held_tenants
from ..errors import is_muted
from .causes import fold_symptoms, summarize_excess
from .crashes import problems_of_crashes, read_repeated_crashes
from .deliberate_holds import DeliberateHolds
from .disruptions import blame_server, problems_of_clock
from .job_problems import (
    dead_jobs_problem,
    key_with_error_class,
    problems_of_refused_jobs,
    unchecked_dead_jobs_problem,
    without_muted,
)
from .json_rows import breaker_as_dict, queue_as_dict, schedule_as_dict
from .late_queues import Occupancy, read_occupancy
from .lateness import (
    ROWS_AT_MOST,
    Backlog,
    is_dependency,
    is_late,
    keeps_failing,
    limit_or_breaker_name,
    read_backlog,
    read_blocked,
    read_failures,
)
from .losses import Losses, expired_jobs_problem, problems_of_losses, read_losses
from .overlap_warnings import with_overlap_warnings
from .problems import (
    COUNT_AT_MOST,
    DEAD_WITHIN,
    Problem,
    problem_key,
    problems_as_dict,
    with_tenant_names,
)
from .queue_problems import late_tenant_jobs_problem, problems_of_queues
from .reading import READ_AT_MOST, read_queue_states, read_refused_jobs
from .roots import CauseTracer
from .site_problems import (
    DEFAULT_ROWS_AT_MOST,
    late_schedule_problem,
    problems_of_breakers,
    problems_of_database,
    problems_of_maintenance,
    problems_of_partitions,
    problems_of_shutdowns,
    tenant_move_problem,
    unresponsive_worker_problem,
    unsynced_schedules_problem,
)
from .stalls import Stalls, read_stalls, with_stalls
from .stuck_problems import blocked_problem, failing_problem, missing_job_problem
from .webhook_problems import WebhookOutage, find_webhook_outage, webhook_outage_problem

__all__ = [
    "READ_AT_MOST",
    "Health",
    "HealthData",
    "read_health",
    "read_health_data",
    "read_problems_of_tenants",
    "read_queue_states",
]


# No slots, because cached_property needs a __dict__.
@dataclass(frozen=True, kw_only=True)
class HealthData:
    """The data from which problems are derived. Job counts stop at an upper bound.

    Attributes:
        queues: the queues that have jobs, are paused, or have a worker.
        vitals: the state of the workers and the maintenance process.
        default_rows: for each history table, its default partition's rows; None without one.
        late: schedules that are overdue or cannot fire, the most overdue first.
        unsynced_schedules: schedules that differ between the workers' code and the database.
        breakers: the circuit breakers that jobs declare.
        held_by_breaker: the jobs that each breaker blocks, by breaker name.
        dead: recently dead jobs, grouped by error, muted or not.
        refused: jobs that no worker can run.
        unresponsive: workers that have jobs in flight and have missed heartbeats.
        database: the last database check by the maintenance process; None before the first.
        moving_tenants: how long each tenant has been on hold for a move between shards.
        backlog: the blocked, running and failing work that may be late.
        losses: the jobs that were cancelled although no one asked for that.
        stalls: the jobs that keep snoozing or being requeued, or that wait without end.
        pauses: the job names that are paused.
        muted: for each muted fingerprint, its dead jobs when it was muted.
        slow_limits: the limits that are slow on purpose.
        mode: whether the database accepts writes.
        clock_stalls: the schedules and jobs that wait because the server's clock was set back.
        occupancy: by late queue, what keeps its jobs from starting.
        has_unchecked_dead: whether so many webhooks to customers died that ``dead`` may lack jobs.
        webhook_outage: the failures of customers' webhooks, if the fault seems to be the site's.
        crashed_workers: those recently lost with jobs in flight, if that keeps happening.
        holds_fail: whether jobs that an operator has paused or capped on purpose count as late.
    """

    queues: list[QueueState]
    vitals: Vitals
    default_rows: dict[str, int | None]
    late: list[LateSchedule]
    unsynced_schedules: list[UnsyncedSchedules]
    breakers: list[BreakerState]
    held_by_breaker: dict[str, HeldJobs]
    dead: list[DeadJobs]
    refused: list[RefusedJobs]
    unresponsive: list[UnresponsiveWorker]
    database: DatabaseState | None
    moving_tenants: dict[int, timedelta]
    backlog: Backlog
    losses: Losses
    stalls: Stalls
    pauses: list[JobPauseState]
    muted: dict[str, int]
    slow_limits: Collection[str]
    mode: ServerMode
    clock_stalls: list[ClockStall]
    occupancy: dict[str, Occupancy] = dataclasses.field(default_factory=dict)
    has_unchecked_dead: bool = False
    webhook_outage: WebhookOutage | None = None
    crashed_workers: list[CrashedWorker] = dataclasses.field(default_factory=list)
    holds_fail: bool = True

    @cached_property
    def problems(self) -> list[Problem]:
        """The causes to show. Where a kind has too many, one problem counts the others."""
        return summarize_excess(self.causes)

    @cached_property
    def causes(self) -> list[Problem]:
        """The causes, with their symptoms as consequences, errors first; empty if all is well."""
        return fold_symptoms(blame_server(self.mode, self._every_problem))

    @cached_property
    def ongoing(self) -> frozenset[str]:
        """The keys of everything that is still wrong, including symptoms and muted errors.

        A job that has failed stays in it until it succeeds, even between two streaks of failures.
        So does a queue with pending jobs and no workers, even before they are late.
        """
        failing = [jobs for jobs in self.backlog.failures if jobs.jobs and jobs.streak]
        errors: list[DeadJobs | Failures] = [*self.dead, *failing]
        unserved = [queue for queue in self.queues if queue.pending and not queue.workers]
        return frozenset(problem.key for problem in self._every_problem) | {
            *(problem_key("error", error.job_name, error.fingerprint or "") for error in errors),
            # Expired outbox events get one problem per error class, and all but the first have the
            # class in their key. When the first is gone, the next one's key loses its class. Keep
            # the key with the class too, or that change would look like a recovery.
            *(
                key_with_error_class(jobs)
                for jobs in self.dead
                if jobs.fingerprint == EXPIRED_FINGERPRINT
            ),
            *(problem_key("queue", queue.queue_name) for queue in unserved),
        }

    @cached_property
    def _every_problem(self) -> list[Problem]:
        """All problems in one flat list, before symptoms are grouped under their causes."""
        queues = self.queues
        backlog = self.backlog
        behind_holds: list[Problem] = []
        if not self.holds_fail:
            holds = DeliberateHolds(queues, backlog, self.pauses, self.occupancy)
            queues = holds.queues()
            backlog = holds.backlog()
            behind_holds = holds.problems()
        dead = without_muted(self.dead, self.muted)
        # The recent failed attempts of each error, which add details to its dead jobs' problem.
        latest = {(failure.job_name, failure.fingerprint): failure for failure in backlog.failures}
        late_jobs = filter(is_late, backlog.blocked)
        late_at_gates = {jobs.queue_name for jobs in late_jobs if not is_dependency(jobs.gate)}
        # Leave out the breakers that are open only because a customer's webhook is down.
        ignored = backlog.customer_outage_gates
        breakers = [breaker for breaker in self.breakers if BREAKER + breaker.name not in ignored]
        problems = [
            *problems_of_queues(queues, self.vitals, late_at_gates, self.occupancy),
            *(
                dead_jobs_problem(jobs, latest.get((jobs.job_name, jobs.fingerprint or "")))
                for jobs in dead
            ),
            # A schedule comes before its jobs: moving them wouldn't stop it from adding more.
            *map(missing_job_problem, backlog.missing),
            *problems_of_refused_jobs(self.refused),
            *problems_of_maintenance(self.vitals),
            *(unresponsive_worker_problem(worker, self.queues) for worker in self.unresponsive),
            *problems_of_crashes(self.crashed_workers, get_settings().lease_duration),
            *problems_of_shutdowns(backlog.failures),
            *(late_schedule_problem(schedule, self.vitals) for schedule in self.late),
            *map(unsynced_schedules_problem, self.unsynced_schedules),
            *problems_of_breakers(breakers, self.held_by_breaker, backlog),
            *problems_of_partitions(self.default_rows, self.vitals, self.database),
            *(tenant_move_problem(tenant, age) for tenant, age in self.moving_tenants.items()),
            *problems_of_database(self.database),
            *problems_of_clock(self.clock_stalls),
        ]
        if self.has_unchecked_dead:
            problems.append(unchecked_dead_jobs_problem())
        if self.webhook_outage:
            problems.append(webhook_outage_problem(self.webhook_outage))
        traced = self._with_stuck_jobs(problems, backlog, queues)
        traced = list(with_overlap_warnings(traced, backlog.overlapping))
        lost = problems_of_losses(self.losses, self.queues, {problem.key for problem in traced})
        return list(with_tenant_names([*with_stalls(traced, self.stalls), *behind_holds, *lost]))

    def _with_stuck_jobs(
        self, problems: list[Problem], backlog: Backlog, queues: list[QueueState]
    ) -> list[Problem]:
        """Add the problems of blocked, hung and failing jobs, and link each to its cause."""
        keys = {problem.key for problem in problems}
        open_breakers = [
            breaker for breaker in self.breakers if problem_key("breaker", breaker.name) in keys
        ]
        fingerprints = {failure.fingerprint for failure in backlog.failures}
        muted = {error for error in fingerprints if is_muted(error, dead=0, muted=self.muted)}
        return CauseTracer(
            backlog,
            others=problems,
            queues=queues,
            breakers=open_breakers,
            pauses=self.pauses,
            muted=muted,
            slow_limits=self.slow_limits,
        ).problems()


@dataclass(frozen=True, kw_only=True)
class Health(HealthData):
    """The state of a deployment: its ``HealthData``, plus more figures for monitoring.

    Attributes:
        epochs: the epochs of the claim index, and the xmin horizon.
        waiting: how many jobs are waiting for each limit, up to a bound.
    """

    epochs: Epochs
    waiting: dict[str, int]

    @property
    def blocked_for(self) -> dict[str, timedelta]:
        """By queue, how long the oldest job at a limit, group, breaker or pause has been due."""
        shortest_first = reversed(self.backlog.blocked)
        return {
            jobs.queue_name: jobs.age for jobs in shortest_first if not is_dependency(jobs.gate)
        }

    def held_by(self, breaker: BreakerState) -> HeldJobs:
        """Return the jobs that a breaker blocks."""
        return self.held_by_breaker.get(breaker.name, HeldJobs(breaker.name, 0))

    def as_dict(self) -> dict[str, Any]:
        """Return plain values for JSON, with durations in seconds."""
        return {
            **problems_as_dict(self.problems),
            "blocked": [
                {"queue": queue, "oldest_blocked_age_seconds": age.total_seconds()}
                for queue, age in self.blocked_for.items()
            ],
            "queues": [queue_as_dict(queue) for queue in self.queues],
            "vitals": dataclasses.asdict(self.vitals)
            | {"strays": sum(rows or 0 for rows in self.default_rows.values())},
            "strays": self.default_rows,
            "breakers": [
                breaker_as_dict(breaker) | {"held": self.held_by(breaker).jobs}
                for breaker in self.breakers
            ],
            "limits": [{"limit": name, "waiting": jobs} for name, jobs in self.waiting.items()],
            "epochs": dataclasses.asdict(self.epochs)
            | {"live": self.epochs.epoch - self.epochs.epoch_low + 1 + self.epochs.kept},
            "late_schedules": [schedule_as_dict(schedule) for schedule in self.late],
        }


def read_health(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> Health:
    """Return the state of the queues, workers and maintenance process, and their problems."""
    with read_only(connection):
        return Health(
            **vars(read_health_data(connection, settings)),
            epochs=read_epochs(connection),
            waiting={row.name: row.jobs for row in count_waiting(connection, limit=COUNT_AT_MOST)},
        )


def read_health_data(
    connection: psycopg.Connection[Any], settings: PgJobsSettings, mode: ServerMode | None = None
) -> HealthData:
    """Return the data from which problems are derived. Pass the ``mode`` if it is known."""
    with read_only(connection):
        defaults = measure_defaults(connection)
        now = read_now(connection)
        # There can be many per-key breakers, so leave out the closed ones.
        breakers = [
            breaker
            for breaker in read_breakers(connection)
            if not breaker.keyed_by or breaker.state != "closed"
        ]
        queues = read_queue_states(connection, unresponsive_after=settings.unresponsive_after)
        dead, has_unchecked_dead = _find_dead_jobs(connection, now)
        unresponsive = list_unresponsive_workers(
            connection, unresponsive_after=settings.unresponsive_after, limit=READ_AT_MOST
        )
        backlog = read_backlog(connection, now, settings.expected_waits, breakers)
        muted = list_muted_errors(connection, release=settings.current_release)
        return HealthData(
            queues=queues,
            occupancy=read_occupancy(connection, queues, settings.unresponsive_after),
            vitals=read_vitals(connection, lost_after=settings.lease_duration),
            # ``defaults[table]`` is the size of the default partition. Count its rows unless that
            # is 0, or None for a missing partition.
            default_rows={
                table: defaults[table]
                and count_default_rows(connection, table=table, limit=DEFAULT_ROWS_AT_MOST)
                for table in PARTITIONED
            },
            late=list_late_schedules(connection, late_after=ON_TIME, limit=READ_AT_MOST),
            unsynced_schedules=list_unsynced_schedules(
                connection, lost_after=settings.lease_duration
            ),
            breakers=breakers,
            held_by_breaker={row.name: row for row in count_held(connection, limit=COUNT_AT_MOST)},
            dead=dead,
            has_unchecked_dead=has_unchecked_dead,
            webhook_outage=find_webhook_outage(connection, now, backlog.failures, muted),
            refused=read_refused_jobs(connection, now),
            unresponsive=unresponsive,
            crashed_workers=read_repeated_crashes(
                connection,
                settings,
                now=now,
                failures=backlog.failures,
                unresponsive=unresponsive,
                muted=muted,
            ),
            database=read_database_state(connection),
            moving_tenants=list_held_tenants(connection),
            backlog=backlog,
            losses=read_losses(connection, now, settings.expected_cancellations),
            stalls=read_stalls(connection, now, settings.expected_waits),
            pauses=read_job_pauses(connection),
            muted=muted,
            slow_limits=settings.slow_limits,
            holds_fail=settings.holds_fail_health,
            mode=mode or read_server_mode(connection),
            clock_stalls=list_clock_stalls(connection, now),
        )


def read_problems_of_tenants(
    connection: Executor, settings: PgJobsSettings, tenants: Collection[int]
) -> list[Problem]:
    """Return what a user limited to some tenants sees: their late, failing and lost jobs."""
    with read_only(connection):
        queues = read_queues(connection, limit=1, unresponsive_after=settings.unresponsive_after)
        waits = read_waits(connection, walked=COUNT_AT_MOST, tenants=tenants)
        blocked = read_blocked(connection, tenants)
        muted = list_muted_errors(connection, release=settings.current_release)
        now = read_now(connection)
        dead = without_muted(_read_dead_jobs(connection, now, tenants), muted)
        failures = read_failures(connection, now, tenants)
        since = now - DEAD_WITHIN
        expired = list_expired_jobs(connection, since=since, most=COUNT_AT_MOST, tenants=tenants)
        scheduled = list_scheduled_names(connection, limit=ROWS_AT_MOST, tenants=tenants)
    by_queue = {wait.queue_name: wait for wait in waits}
    late = [
        late_tenant_jobs_problem(wait, queue.target)
        for queue in queues
        if (wait := by_queue.get(queue.queue_name)) and wait.age > queue.target
    ]
    late_at_gates: defaultdict[str, list[BlockedJobs]] = defaultdict(list)
    for jobs in blocked:
        is_slow = (
            jobs.gate.startswith(LIMIT)
            and limit_or_breaker_name(jobs.gate) in settings.slow_limits
        )
        if is_late(jobs) and not is_slow and not is_dependency(jobs.gate):
            late_at_gates[problem_key("blocked", jobs.queue_name)].append(jobs)
    stuck = [blocked_problem(key, jobs) for key, jobs in late_at_gates.items()]
    lost = [jobs for jobs in expired if jobs.job_name not in settings.expected_cancellations]
    failing = [
        # Releases are hidden from these users.
        failing_problem(dataclasses.replace(failure, release=""))
        for failure in failures
        if keeps_failing(failure) and not is_muted(failure.fingerprint, dead=0, muted=muted)
    ]
    errors = [*map(dead_jobs_problem, dead), *failing]
    errors = fold_symptoms(with_overlap_warnings(errors, scheduled))
    problems = [*late, *stuck, *errors, *map(expired_jobs_problem, lost)]
    return summarize_excess(with_tenant_names(problems))


def _find_dead_jobs(
    connection: psycopg.Connection[Any], now: datetime
) -> tuple[list[DeadJobs], bool]:
    """Return the dead jobs, and whether a flood of dead webhooks to customers may hide others."""
    sample = _read_dead_jobs(connection, now)
    if not has_unchecked_dead_jobs(connection, sample, since=now - DEAD_WITHIN):
        return sample, False
    complete = search_all_dead_jobs(connection, within=DEAD_WITHIN, most=COUNT_AT_MOST)
    if complete is None:
        return sample, True
    return complete, False


def _read_dead_jobs(
    connection: Executor, now: datetime, tenants: Collection[int] | None = None
) -> list[DeadJobs]:
    return list_dead_jobs(
        connection,
        within=DEAD_WITHIN,
        most=COUNT_AT_MOST,
        limit=COUNT_AT_MOST,
        tenants=tenants,
        now=now,
    )
