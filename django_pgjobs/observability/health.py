"""Health check: the state of queues, workers and maintenance, and a list of problems."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection
from dataclasses import dataclass
from datetime import timedelta
from functools import cached_property
from typing import Any, Final

import psycopg

from ..conf import PgJobsSettings
from ..definitions.attempts.errors import NEEDS_NEWER_CODE
from ..schedule_policies import ON_TIME
from ..store.breakers import BreakerState, read_breakers
from ..store.bundles import Bundle
from ..store.execute import Executor
from ..store.maintenance.database_state import DatabaseState, read_database_state
from ..store.maintenance.epochs import Epochs, read_epochs
from ..store.maintenance.partitions import PARTITIONED, count_default_rows, measure_defaults
from ..store.monitoring.mutes import list_muted_errors
from ..store.monitoring.state import (
    DeadJobs,
    HeldJobs,
    QueueState,
    RefusedJobs,
    UnresponsiveWorker,
    Vitals,
    count_held,
    count_waiting,
    list_dead_jobs,
    list_refused_jobs,
    list_unresponsive_workers,
    read_queues,
    read_vitals,
    read_waits,
)
from ..store.schedules import LateSchedule, list_late_schedules
from ..store.shards.ids import list_held_tenants
from .job_problems import deaths_of, own_wait_of, problems_of_queues, refusals_of
from .mutes import is_muted
from .problems import COUNT_AT_MOST, Problem
from .site_problems import (
    hold_of,
    lateness_of,
    problems_of_breakers,
    problems_of_database,
    problems_of_maintenance,
    problems_of_partitions,
    silence_of,
)

#: Most late schedules to report.
LATE_AT_MOST: Final = 10

#: Most rows of history without a partition to count.
STRAYS_AT_MOST: Final = 1_000

#: Dead jobs are a problem for so long, unless they are redriven.
DEAD_WITHIN: Final = timedelta(days=1)

#: Workers try a job that they cannot run at least this often.
REFUSED_WITHIN: Final = timedelta(minutes=15)

GROUPS_AT_MOST: Final = 10
SILENT_AT_MOST: Final = 10


# Without slots: the problems are kept in its __dict__.
@dataclass(frozen=True, kw_only=True)
class Symptoms:
    """All that the problems of a site are found in.

    Attributes:
        queues: that have work, are paused, or are served by a worker.
        vitals: workers and maintenance.
        strays: rows of each history table without a partition of their day; a bounded count, or
            None where the DEFAULT partition that holds them is missing.
        late: schedules that have not fired in time or cannot be fired, the latest first.
        breakers: that jobs declare.
        held: jobs that each breaker holds, by its name; bounded counts.
        dead: jobs that died lately, by error.
        refused: jobs that no worker can run.
        silent: workers with jobs in hand that have missed heartbeats.
        database: as maintenance has found it last; None where it never has looked.
        moving: tenants that are held for a move between shards, and since how long.
    """

    queues: list[QueueState]
    vitals: Vitals
    strays: dict[str, int | None]
    late: list[LateSchedule]
    breakers: list[BreakerState]
    held: dict[str, HeldJobs]
    dead: list[DeadJobs]
    refused: list[RefusedJobs]
    silent: list[UnresponsiveWorker]
    database: DatabaseState | None
    moving: dict[int, timedelta] = dataclasses.field(default_factory=dict)

    @cached_property
    def problems(self) -> list[Problem]:
        """What is wrong, errors first; empty for a healthy site."""
        problems = [
            *problems_of_queues(self.queues, self.vitals),
            *map(deaths_of, self.dead),
            *map(refusals_of, self.refused),
            *problems_of_maintenance(self.vitals),
            *map(silence_of, self.silent),
            *map(lateness_of, self.late),
            *problems_of_breakers(self.breakers, self.held),
            *problems_of_partitions(self.strays),
            *(hold_of(tenant, age) for tenant, age in self.moving.items()),
            *problems_of_database(self.database),
        ]
        return sorted(problems, key=lambda problem: not problem.is_error)


@dataclass(frozen=True, kw_only=True)
class Health(Symptoms):
    """The state of a site: its symptoms, and further figures for monitoring.

    Attributes:
        epochs: of the claim index, and the xmin horizon.
        waiting: how many jobs wait for each limit; bounded counts.
    """

    epochs: Epochs
    waiting: dict[str, int]

    def held_by(self, breaker: BreakerState) -> HeldJobs:
        """Return the jobs that a breaker holds."""
        return self.held.get(breaker.name, HeldJobs(breaker.name, 0))

    def as_dict(self) -> dict[str, Any]:
        """Return plain values for JSON; durations in seconds."""
        return {
            "is_healthy": not self.problems,
            "problems": [str(problem) for problem in self.problems],
            "queues": [_queue_as_dict(queue) for queue in self.queues],
            "vitals": dataclasses.asdict(self.vitals)
            | {"strays": sum(rows or 0 for rows in self.strays.values())},
            "strays": self.strays,
            "breakers": [
                _breaker_as_dict(breaker) | {"held": self.held_by(breaker).jobs}
                for breaker in self.breakers
            ],
            "limits": [{"limit": name, "waiting": jobs} for name, jobs in self.waiting.items()],
            "epochs": dataclasses.asdict(self.epochs)
            | {"live": self.epochs.epoch - self.epochs.epoch_low + 1 + self.epochs.kept},
            "late_schedules": [_schedule_as_dict(schedule) for schedule in self.late],
        }


def read_health(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> Health:
    """Return the state of the site.

    Args:
        connection: to the tables.
        settings: of the project.
    """
    return Health(
        **vars(read_symptoms(connection, settings)),
        epochs=read_epochs(connection),
        waiting={row.name: row.jobs for row in count_waiting(connection, limit=COUNT_AT_MOST)},
    )


def read_symptoms(connection: psycopg.Connection[Any], settings: PgJobsSettings) -> Symptoms:
    """Return the symptoms of the site, all as of one moment."""
    bundle = Bundle(connection)
    queues = add_queue_states(bundle, silent_after=settings.silent_after)
    vitals = bundle.add(read_vitals, lost_after=settings.lease_duration)
    defaults = bundle.add(measure_defaults)
    late = bundle.add(list_late_schedules, late_after=ON_TIME, limit=LATE_AT_MOST)
    breakers = bundle.add(read_breakers)
    held = bundle.add(count_held, limit=COUNT_AT_MOST)
    dead = _add_dead_jobs(bundle, settings)
    refused = bundle.add(
        list_refused_jobs,
        fingerprint=NEEDS_NEWER_CODE,
        within=REFUSED_WITHIN,
        most=COUNT_AT_MOST,
        limit=GROUPS_AT_MOST,
    )
    silent = bundle.add(
        list_unresponsive_workers, silent_after=settings.silent_after, limit=SILENT_AT_MOST
    )
    database = bundle.add(read_database_state)
    moving = bundle.add(list_held_tenants)
    return Symptoms(
        queues=queues(),
        vitals=vitals(),
        strays={
            table: defaults()[table]
            and count_default_rows(connection, table=table, limit=STRAYS_AT_MOST)
            for table in PARTITIONED
        },
        late=late(),
        # Of keys only those that hold jobs: others may be many.
        breakers=[one for one in breakers() if one.keyed_by is None or one.state != "closed"],
        held={row.name: row for row in held()},
        dead=dead(),
        refused=refused(),
        silent=silent(),
        database=database(),
        moving=moving(),
    )


def read_problems_of_tenants(
    connection: Executor, settings: PgJobsSettings, tenants: Collection[int]
) -> list[Problem]:
    """Return the problems that an operator of some tenants sees: their late and dead jobs."""
    bundle = Bundle(connection)
    queues = bundle.add(read_queues, limit=1, silent_after=settings.silent_after)
    waits = bundle.add(read_waits, walked=COUNT_AT_MOST, tenants=tenants)
    dead = _add_dead_jobs(bundle, settings, tenants)
    by_queue = {wait.queue_name: wait for wait in waits()}
    late = [
        own_wait_of(wait, queue.target)
        for queue in queues()
        if (wait := by_queue.get(queue.queue_name)) and wait.age > queue.target
    ]
    return [*late, *map(deaths_of, dead())]


def _add_dead_jobs(
    bundle: Bundle, settings: PgJobsSettings, tenants: Collection[int] | None = None
) -> Callable[[], list[DeadJobs]]:
    """Add the read of jobs that died lately; return a getter of those that are not muted."""
    muted = bundle.add(list_muted_errors, release=settings.current_release)
    dead = bundle.add(
        list_dead_jobs,
        within=DEAD_WITHIN,
        most=COUNT_AT_MOST,
        limit=COUNT_AT_MOST,
        tenants=tenants,
    )

    def result() -> list[DeadJobs]:
        alarming = [jobs for jobs in dead() if not is_muted(jobs.fingerprint, jobs.jobs, muted())]
        return alarming[:GROUPS_AT_MOST]

    return result


def read_queue_states(connection: Executor, *, silent_after: timedelta) -> list[QueueState]:
    """Return the state of each queue, with how long its jobs have waited."""
    return add_queue_states(Bundle(connection), silent_after=silent_after)()


def add_queue_states(
    bundle: Bundle, *, silent_after: timedelta, queue: str | None = None
) -> Callable[[], list[QueueState]]:
    """As ``read_queue_states``, together with other reads.

    Args:
        bundle: of those.
        silent_after: a worker without a sign of life for so long does not count.
        queue: only this one; None for all.
    """
    states = bundle.add(read_queues, limit=COUNT_AT_MOST, silent_after=silent_after, queue=queue)
    waits = bundle.add(read_waits, walked=COUNT_AT_MOST, queue=queue)

    def result() -> list[QueueState]:
        by_queue = {wait.queue_name: wait for wait in waits()}
        return [
            dataclasses.replace(state, oldest_pending_age=wait.age, tenants=wait.tenants)
            if (wait := by_queue.get(state.queue_name))
            else state
            for state in states()
        ]

    return result


def _schedule_as_dict(schedule: LateSchedule) -> dict[str, Any]:
    return {
        "schedule": schedule.name,
        "tenant": schedule.tenant_id,
        "due_at": schedule.due_at.isoformat(),
        "late_by_seconds": schedule.late_by.total_seconds(),
        "problem": schedule.problem,
    }


def _breaker_as_dict(breaker: BreakerState) -> dict[str, Any]:
    return {
        "breaker": breaker.name,
        "state": breaker.state,
        "reason": breaker.reason,
        "successes": breaker.successes,
        "failures": breaker.failures,
    }


def _queue_as_dict(queue: QueueState) -> dict[str, Any]:
    age = queue.oldest_pending_age
    return {
        "queue": queue.queue_name,
        "is_paused": queue.is_paused,
        "pending": queue.pending,
        "running": queue.running,
        "oldest_pending_age_seconds": None if age is None else age.total_seconds(),
        "target_seconds": queue.target.total_seconds(),
        "tenants": queue.tenants,
        "workers": queue.workers,
        "slots": queue.slots,
    }
