"""Queue depths and wait times."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final

from ..execute import Executor, fetch_rows, fetch_value

#: How long a job may stay pending, unless its queue sets another target.
DEFAULT_TARGET_WAIT: Final = timedelta(minutes=5)


@dataclass(frozen=True, slots=True)
class QueueState:
    """The state of a queue. The ages and ``tenants`` come from ``QueueWait``.

    Attributes:
        pending: jobs that are ready to be claimed, counted up to a bound.
        oldest_pending_age: how long the oldest pending job has been due; None if there is none.
        tenants: the tenants that have pending jobs, without 0.
        workers: workers that serve the queue and are not draining.
        draining: draining workers, which claim nothing and so have no free slots.
        slots: the taken slots of its workers, plus the free ones that any of its jobs could use.
            They are shared with any other queues that those workers serve.
        target: how long a job may stay pending before it counts as late.
        paused_for: the time since the queue was paused.
        oldest_ungated_age: the same age among the jobs that have not waited for a limit or group.
        free: how many of the slots were free at the workers' last heartbeats.
        shrunk_for: the least memory, in bytes, of a worker that has reduced its slots to fit.
        resumes_in: the time until its pause ends; None if the pause has no end.
        longest_waits: ``oldest_pending_age`` by tenant, for those that have waited longest.
    """

    queue_name: str
    is_paused: bool = False
    pending: int = 0
    running: int = 0
    oldest_pending_age: timedelta | None = None
    tenants: Collection[int] = ()
    workers: int = 0
    draining: int = 0
    slots: int = 0
    target: timedelta = DEFAULT_TARGET_WAIT
    paused_by: str = ""
    pause_reason: str = ""
    paused_for: timedelta | None = None
    oldest_ungated_age: timedelta | None = None
    free: int = 0
    shrunk_for: int | None = None
    resumes_in: timedelta | None = None
    longest_waits: Mapping[int, timedelta] = field(default_factory=dict[int, timedelta])

    @property
    def is_busy(self) -> bool:
        """Whether at least half of the slots are taken, now or at the last heartbeats."""
        # Even a saturated worker has slots that are between two jobs at any instant.
        return 2 * max(self.running, self.slots - self.free) >= self.slots


@dataclass(frozen=True, slots=True)
class QueueWait:
    """How long a queue's oldest pending job has been due, and which tenants are waiting."""

    queue_name: str
    age: timedelta
    tenants: list[int]
    ungated_age: timedelta | None = None
    #: The tenant of the oldest job.
    first_tenant: int = 0
    #: The hundred tenants that have waited longest, and how long each has.
    longest_tenants: Sequence[int] = ()
    longest_ages: Sequence[timedelta] = ()


@dataclass(frozen=True, slots=True)
class UnfinishedJobs:
    """How many jobs of a queue are in a status other than pending and running."""

    queue_name: str
    status: str
    jobs: int


def count_pending(connection: Executor, *, limit: int) -> int:
    """Return the number of pending jobs, at most ``limit``."""
    return int(fetch_value(connection, "observe/count_pending", {"limit": limit}))


def read_queues(
    connection: Executor, *, limit: int, unresponsive_after: timedelta, queue: str | None = None
) -> list[QueueState]:
    """Return the state of each queue, or of one. Pending jobs are counted up to ``limit``."""
    params = {
        "limit": limit,
        "unresponsive_after": unresponsive_after,
        "target": DEFAULT_TARGET_WAIT,
        "only": queue,
    }
    return fetch_rows(connection, "observe/read_queues", params, QueueState)


def read_waits(
    connection: Executor,
    *,
    walked: int,
    queue: str | None = None,
    tenants: Collection[int] | None = None,
) -> list[QueueWait]:
    """Return each queue's wait time, among up to ``walked`` pairs of tenant and priority."""
    tenant_ids = None if tenants is None else list(tenants)
    params = {"walked": walked, "only": queue, "tenants": tenant_ids}
    return fetch_rows(connection, "observe/read_waits", params, QueueWait)


def count_unfinished(connection: Executor, *, waiting: int, blocked: int) -> list[UnfinishedJobs]:
    """Count the waiting and the blocked jobs, up to ``waiting`` and ``blocked`` of them."""
    params = {"waiting": waiting, "blocked": blocked}
    return fetch_rows(connection, "observe/count_unfinished", params, UnfinishedJobs)


@dataclass(frozen=True, slots=True)
class PendingJobs:
    """Pending jobs with the same name, counted up to a bound.

    Attributes:
        oldest_age: how long the oldest of them has been due.
        tenants: the top three tenants by number of these jobs; 0 means no tenant.
        tenant_jobs: how many jobs each of those tenants has.
    """

    job_name: str
    jobs: int
    oldest_age: timedelta
    tenants: list[int]
    tenant_jobs: list[int]


def read_pending(connection: Executor, queue: str, *, most: int) -> list[PendingJobs]:
    """Return the pending jobs of a queue by name, among up to ``most`` of them."""
    return fetch_rows(
        connection, "observe/read_pending", {"queue": queue, "most": most}, PendingJobs
    )


@dataclass(frozen=True, slots=True)
class Demand:
    """The jobs of one name in a queue that have a slot, or are waiting for one."""

    queue_name: str
    job_name: str
    pending: int
    running: int
    oldest_pending_age: timedelta | None


def read_demand(connection: Executor, queues: Collection[str], *, most: int) -> list[Demand]:
    """Count all running jobs, and up to ``most`` pending jobs in each of the queues."""
    params = {"queues": list(queues), "most": most}
    return fetch_rows(connection, "observe/read_demand", params, Demand)
