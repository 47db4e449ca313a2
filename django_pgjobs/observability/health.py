"""Health check: the state of queues, workers and maintenance, and a list of problems."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from datetime import timedelta
from functools import cached_property
from typing import Any, Final

import psycopg

from ..conf import PgJobsSettings
from ..definitions.errors import NEEDS_NEWER_CODE
from ..schedule_policies import ON_TIME
from ..store.breakers import BreakerState, read_breakers
from ..store.database_state import DatabaseState, read_database_state
from ..store.epochs import Epochs, read_epochs
from ..store.execute import Executor
from ..store.mutes import list_muted_errors
from ..store.observe import (
    DeadJobs,
    HeldJobs,
    QueueState,
    RefusedJobs,
    SilentWorker,
    Vitals,
    count_held,
    count_waiting,
    list_dead_jobs,
    list_refused_jobs,
    list_silent_workers,
    read_queues,
    read_vitals,
    read_waits,
)
from ..store.partitions import PARTITIONED, count_default_rows
from ..store.schedules import LateSchedule, list_late_schedules
from ..store.shards import list_held_tenants
from .job_problems import deaths_of, problems_of_queues, refusals_of
from .mutes import is_muted
from .problems import COUNT_AT_MOST, Problem
from .site_problems import (
    hold_of,
    lateness_of,
    problems_of_breakers,
    problems_of_database,
    problems_of_maintenance,
    silence_of,
    strays_of,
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
class Health:
    """The state of a site.

    Attributes:
        queues: that have work, are paused, or are served by a worker.
        vitals: workers and maintenance.
        strays: rows of each history table without a partition of their day; a bounded count, or
            None where the DEFAULT partition that holds them is missing.
        epochs: of the claim index, and the xmin horizon.
        late: schedules that have not fired in time or cannot be fired, the latest first.
        breakers: that jobs declare.
        held: jobs that each breaker holds, by its name; bounded counts.
        waiting: how many jobs wait for each limit, likewise.
        dead: jobs that died lately, by error.
        refused: jobs that no worker can run.
        silent: workers with jobs in hand that have missed heartbeats.
        database: as maintenance has found it last; None where it never has looked.
        moving: tenants that are held for a move between shards, and since how long.
    """

    queues: list[QueueState]
    vitals: Vitals
    strays: dict[str, int | None]
    epochs: Epochs
    late: list[LateSchedule]
    breakers: list[BreakerState]
    held: dict[str, HeldJobs]
    waiting: dict[str, int]
    dead: list[DeadJobs]
    refused: list[RefusedJobs]
    silent: list[SilentWorker]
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
            *(strays_of(table, rows) for table, rows in self.strays.items() if rows != 0),
            *(hold_of(tenant, age) for tenant, age in self.moving.items()),
            *problems_of_database(self.database),
        ]
        return sorted(problems, key=lambda problem: not problem.is_error)

    def held_by(self, breaker: BreakerState) -> HeldJobs:
        """Return the jobs that a breaker holds."""
        return self.held.get(breaker.name, HeldJobs(breaker.name, 0))

    def as_dict(self) -> dict[str, Any]:
        """Return plain values for JSON; durations in seconds."""
        return {
            "is_healthy": not self.problems,
            "problems": [str(problem) for problem in self.problems],
            "queues": [_queue_as_dict(queue) for queue in self.queues],
            "vitals": dataclasses.asdict(self.vitals),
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
    silent_after = settings.heartbeat_interval * 3
    return Health(
        queues=read_queue_states(connection, silent_after=silent_after),
        vitals=read_vitals(connection, lost_after=settings.lease_duration),
        strays={
            table: count_default_rows(connection, table=table, limit=STRAYS_AT_MOST)
            for table in PARTITIONED
        },
        epochs=read_epochs(connection),
        late=list_late_schedules(connection, late_after=ON_TIME, limit=LATE_AT_MOST),
        # Of keys only those that hold jobs: others may be many.
        breakers=[
            one
            for one in read_breakers(connection)
            if one.keyed_by is None or one.state != "closed"
        ],
        held={row.name: row for row in count_held(connection, limit=COUNT_AT_MOST)},
        waiting={row.name: row.jobs for row in count_waiting(connection, limit=COUNT_AT_MOST)},
        dead=_read_dead_jobs(connection, settings),
        refused=list_refused_jobs(
            connection,
            fingerprint=NEEDS_NEWER_CODE,
            within=REFUSED_WITHIN,
            most=COUNT_AT_MOST,
            limit=GROUPS_AT_MOST,
        ),
        silent=list_silent_workers(connection, silent_after=silent_after, limit=SILENT_AT_MOST),
        database=read_database_state(connection),
        moving=list_held_tenants(connection) if settings.shards else {},
    )


def read_queue_states(connection: Executor, *, silent_after: timedelta) -> list[QueueState]:
    """Return the state of each queue, with how long its jobs have waited.

    Args:
        connection: to the tables.
        silent_after: a worker without a sign of life for so long does not count.
    """
    queues = read_queues(connection, limit=COUNT_AT_MOST, silent_after=silent_after)
    waits = {wait.queue_name: wait for wait in read_waits(connection, walked=COUNT_AT_MOST)}
    return [
        dataclasses.replace(queue, oldest_pending_age=wait.age, tenants=wait.tenants)
        if (wait := waits.get(queue.queue_name))
        else queue
        for queue in queues
    ]


def _read_dead_jobs(
    connection: psycopg.Connection[Any], settings: PgJobsSettings
) -> list[DeadJobs]:
    """Return the jobs that died lately, but for errors that somebody has muted."""
    muted = list_muted_errors(connection, release=settings.release)
    dead = list_dead_jobs(
        connection, within=DEAD_WITHIN, most=COUNT_AT_MOST, limit=GROUPS_AT_MOST + len(muted)
    )
    return [jobs for jobs in dead if not is_muted(jobs.fingerprint, jobs.jobs, muted)]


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
