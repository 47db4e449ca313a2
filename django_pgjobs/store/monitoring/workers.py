"""Whether the workers and the maintenance process are alive, and what the workers report."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from ..execute import Executor, WorkerId, execute, fetch_row, fetch_rows

#: Where the count of overdue jobs stops.
OVERDUE_AT_MOST: Final = 1_000

#: The time that a deploy may take between ``migrate`` and its first new worker, in either order.
LONGEST_DEPLOY: Final = timedelta(minutes=5)


@dataclass(frozen=True, slots=True)
class UnresponsiveWorker:
    """A worker that has jobs in flight and has missed several heartbeats.

    Attributes:
        running: the number of jobs that it reported in its last heartbeat.
        tenants: the tenants that they belong to, without 0.
        silence: the time since it was last seen.
        lease_left: the time until its last lease expires; None if it has no leases left.
        job_names: the name of each of its jobs, starting with those that were lost most often.
        is_replaced: another worker for one of its queues has started since it was last seen.
    """

    worker_id: str
    hostname: str
    pid: int
    running: int
    tenants: list[int]
    silence: timedelta
    lease_left: timedelta | None
    job_names: list[str]
    is_replaced: bool


@dataclass(frozen=True, slots=True)
class CrashedWorker:
    """A worker that was lost with jobs in flight, without having been told to stop.

    Attributes:
        job_names: the distinct names of those jobs.
        jobs: how many there were, including muted ones.
        tenants: the tenants that they belong to, without 0.
        age: the time since its jobs were recovered or, until then, since it was last seen.
        recovered_at: when the reaper ended its attempts; None if it hasn't yet.
        started_at: None once it has been removed from the list of workers.
        seen_at: its last heartbeat or claim; None when ``started_at`` is.
    """

    job_names: list[str]
    jobs: int
    tenants: list[int]
    age: timedelta
    recovered_at: datetime | None
    started_at: datetime | None
    seen_at: datetime | None


@dataclass(frozen=True, slots=True)
class Vitals:
    """The vital signs of a deployment.

    Attributes:
        workers: the number of workers with a recent heartbeat.
        leader_id: the maintenance leader; None if there is none.
        expired_leases: expired leases that have not been reaped yet.
        overdue: waiting jobs that should already be pending, counted up to a bound.
    """

    workers: int
    leader_id: str | None
    expired_leases: int
    overdue: int


@dataclass(frozen=True, slots=True)
class UnsyncedSchedules:
    """The schedules of the codebase ``owner`` that have differed from the database for ``age``."""

    owner: str
    names: list[str]
    age: timedelta


def record_unsynced_schedules(
    connection: Executor, names: list[str], *, worker_id: WorkerId, owner: str
) -> None:
    """Store which schedules differ between a worker's code and the database."""
    params = {"worker_id": worker_id, "owner": owner, "names": names}
    execute(connection, "observe/record_unsynced_schedules", params)


def list_unsynced_schedules(
    connection: Executor, *, lost_after: timedelta
) -> list[UnsyncedSchedules]:
    """Return the schedules that have differed from the code for longer than a deploy takes."""
    params = {"lost_after": lost_after, "longer_than": LONGEST_DEPLOY}
    return fetch_rows(connection, "observe/list_unsynced_schedules", params, UnsyncedSchedules)


def list_unresponsive_workers(
    connection: Executor, *, unresponsive_after: timedelta, limit: int
) -> list[UnresponsiveWorker]:
    """Return the workers that may be dead."""
    params = {"unresponsive_after": unresponsive_after, "limit": limit}
    return fetch_rows(connection, "observe/list_unresponsive_workers", params, UnresponsiveWorker)


def list_crashed_workers(
    connection: Executor,
    *,
    fingerprints: Collection[str],
    muted_names: Collection[str],
    since: datetime,
    unresponsive_after: timedelta,
    most: int,
) -> list[CrashedWorker]:
    """Return the workers whose loss neither a deploy nor a poison pill explains."""
    params = {
        "fingerprints": list(fingerprints),
        "muted_names": list(muted_names),
        "since": since,
        "unresponsive_after": unresponsive_after,
        "most": most,
    }
    return fetch_rows(connection, "observe/list_crashed_workers", params, CrashedWorker)


def read_vitals(connection: Executor, *, lost_after: timedelta) -> Vitals:
    """Return the vital signs of the deployment."""
    params = {"lost_after": lost_after, "most": OVERDUE_AT_MOST}
    return fetch_row(connection, "observe/read_vitals", params, Vitals)
