"""Jobs that wait for others, and batches. See docs/explanation/gates.md."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Any, Final

from ..connections.arrays import bigints
from ..execute import Executor, JobId, execute, fetch_rows, fetch_values
from .names import BATCH, JOB

#: Jobs that ``resolve_dependents`` sends on at most.
RESOLVE_AT_MOST: Final = 500


@dataclass(frozen=True, slots=True)
class Dependency:
    """Dependency of a job on another one, or on a batch.

    Attributes:
        parent_id: a job or a batch.
        is_batch: which of them.
        wants: how it has to end: success, failure or end.
    """

    parent_id: int
    is_batch: bool
    wants: str


@dataclass(frozen=True, slots=True)
class AddedDependency:
    """The gate of a new job, or a parent that does not exist.

    Attributes:
        gate: ``job ID`` or ``batch ID``.
        missing_id: of the parent.
    """

    gate: str | None
    missing_id: int | None


@dataclass(frozen=True, slots=True)
class ResolvedJob:
    """New state of a job whose parent has ended.

    Attributes:
        queue_name: it was unblocked in this queue.
        gate: it waits for this now.
        reason: why it is not wanted any more.
    """

    id: JobId
    queue_name: str | None
    gate: str | None
    reason: str | None


@dataclass(frozen=True, slots=True)
class Descendant:
    """A waiting job that needs the success of another, directly or through others.

    Attributes:
        needs: the jobs that must succeed for it to run.
        awaits: its unfinished parents, and its batches.
    """

    id: JobId
    needs: list[int]
    awaits: list[int]


@dataclass(frozen=True, slots=True)
class EndedParent:
    """How a job has ended that another one has waited for.

    Attributes:
        id: of the job.
        name: of its definition.
        status: completed, dead or cancelled.
        result: what its handler returned.
        error: why it has not succeeded.
    """

    id: JobId
    name: str
    status: str | None
    result: Any
    error: str | None


@dataclass(frozen=True, slots=True)
class Relative:
    """Neighbour of a job in the dependency graph: a parent or a child.

    Attributes:
        id: of the job or batch.
        is_batch: which of them.
        is_parent: it has to end first.
        wants: how: success, failure or end.
    """

    id: int
    is_batch: bool
    is_parent: bool
    wants: str


@dataclass(frozen=True, slots=True)
class BatchProgress:
    """How many members of a batch are unfinished, and how the others have ended."""

    unfinished: int
    completed: int
    dead: int
    cancelled: int

    @property
    def total(self) -> int:
        """All members."""
        return self.unfinished + self.completed + self.dead + self.cancelled


@dataclass(frozen=True, slots=True)
class Membership:
    """A job in a batch, and why it cannot be there: ``unknown``, ``ended``, ``circle`` or None."""

    id: JobId
    problem: str | None


@dataclass(frozen=True, slots=True)
class Outsiders:
    """The jobs that count for a batch, because they held the keys of its members."""

    batch_id: int
    job_ids: list[JobId]


def gates_of(job_id: JobId, batch_id: int) -> list[str]:
    """Return for what others may have waited that ends with a job.

    Args:
        job_id: of the job.
        batch_id: its batch; its own id where it is in none and somebody waits for it.
    """
    gates = [f"{JOB}{job_id}"]
    return gates if batch_id == job_id else [*gates, f"{BATCH}{batch_id}"]


def id_of(gate: str) -> int:
    """Return the id in ``job ID`` or ``batch ID``."""
    return int(gate.rpartition(" ")[2])


def add_dependencies(
    connection: Executor, wanted: Iterable[tuple[JobId, Dependency]]
) -> list[AddedDependency]:
    """Have new jobs wait; return for what. See sql/dependencies/add_dependencies.sql."""
    pairs = list(wanted)
    params = {
        "job_ids": [job_id for job_id, _ in pairs],
        "parent_ids": [one.parent_id for _, one in pairs],
        "is_batch": [one.is_batch for _, one in pairs],
        "wants": [one.wants for _, one in pairs],
    }
    return fetch_rows(connection, "dependencies/add_dependencies", params, AddedDependency)


def hold_jobs(connection: Executor, ids: Sequence[JobId]) -> list[str]:
    """Have redriven jobs wait; return for what. See sql/dependencies/hold_jobs.sql."""
    return fetch_values(connection, "dependencies/hold_jobs", {"ids": bigints(ids)})


def watch_jobs(connection: Executor, ids: Sequence[int]) -> list[JobId]:
    """Mark awaited jobs; return those that are locked. See sql/dependencies/watch_jobs.sql."""
    return fetch_values(connection, "dependencies/watch_jobs", {"ids": bigints(ids)})


def resolve_dependents(connection: Executor, gates: Iterable[str]) -> list[ResolvedJob]:
    """Send on those whose parents have ended. See sql/dependencies/resolve_dependents.sql."""
    wanted = sorted(set(gates))
    params = {"gates": wanted, "ids": bigints(map(id_of, wanted))}
    return fetch_rows(connection, "dependencies/resolve_dependents", params, ResolvedJob)


def find_unsettled(connection: Executor, gates: Sequence[str]) -> list[str]:
    """Return the parents that need another look. See sql/dependencies/find_unsettled.sql."""
    params = {"gates": list(gates), "ids": bigints(map(id_of, gates))}
    return fetch_values(connection, "dependencies/find_unsettled", params)


def lock_descendants(
    connection: Executor, ids: Iterable[JobId], *, limit: int
) -> list[Descendant]:
    """Lock the jobs behind some others, parents first. See sql/dependencies/lock_descendants.sql."""
    params = {"ids": bigints(ids), "limit": limit}
    return fetch_rows(connection, "dependencies/lock_descendants", params, Descendant)


def begin_cancellations(connection: Executor) -> bool:
    """Return whether this transaction may cancel dependents of failed jobs.

    See sql/dependencies/begin_cancellations.sql.
    """
    (is_allowed,) = fetch_values(connection, "dependencies/begin_cancellations", {})
    return bool(is_allowed)


def hold_cancellations(connection: Executor) -> None:
    """Keep dependents from being cancelled while others are redriven.

    See sql/dependencies/hold_cancellations.sql.
    """
    execute(connection, "dependencies/hold_cancellations", {})


def find_dependents(connection: Executor, ids: Sequence[JobId], *, limit: int) -> list[JobId]:
    """Return whom the failure of jobs has cancelled. See sql/dependencies/find_dependents.sql."""
    return fetch_values(
        connection, "dependencies/find_dependents", {"ids": bigints(ids), "limit": limit}
    )


def read_parents(connection: Executor, job_id: int) -> list[EndedParent]:
    """Return how a job's parents have ended, oldest first, with JSON text of their results.

    See sql/dependencies/read_parents.sql.
    """
    parents = fetch_rows(connection, "dependencies/read_parents", {"job_id": job_id}, EndedParent)
    # One may be waited for by itself, and with its batch.
    return sorted({parent.id: parent for parent in parents}.values(), key=attrgetter("id"))


def list_relatives(connection: Executor, job_id: int, *, limit: int) -> list[Relative]:
    """Return the parents and dependents of a job. See sql/dependencies/list_relatives.sql."""
    params = {"job_id": job_id, "limit": limit}
    return fetch_rows(connection, "dependencies/list_relatives", params, Relative)


def make_batch(connection: Executor, *, name: str) -> int:
    """Write a batch; return its id. See sql/dependencies/make_batch.sql."""
    (batch_id,) = fetch_values(connection, "dependencies/make_batch", {"name": name})
    return int(batch_id)


def hold_batch(connection: Executor, batch_id: int) -> None:
    """Keep a batch from ending until the transaction has. See sql/dependencies/hold_batch.sql."""
    execute(connection, "dependencies/hold_batch", {"batch_id": batch_id})


def join_batch(connection: Executor, batch_id: int, ids: Sequence[JobId]) -> list[Membership]:
    """Make new jobs members of a batch. See sql/dependencies/join_batch.sql."""
    params = {"batch_id": batch_id, "ids": bigints(ids)}
    return fetch_rows(connection, "dependencies/join_batch", params, Membership)


def find_outsiders(connection: Executor, batch_id: int, ids: Sequence[JobId]) -> list[JobId]:
    """Return the unfinished jobs that are not in a batch. See sql/dependencies/find_outsiders.sql."""
    params = {"batch_id": batch_id, "ids": bigints(ids)}
    return fetch_values(connection, "dependencies/find_outsiders", params)


def keep_outsiders(connection: Executor, batch_id: int, ids: Iterable[JobId]) -> None:
    """Have other jobs count for a new batch. See sql/dependencies/keep_outsiders.sql."""
    execute(connection, "dependencies/keep_outsiders", {"batch_id": batch_id, "ids": bigints(ids)})


def read_outsiders(connection: Executor, ids: Iterable[int]) -> list[Outsiders]:
    """Return which other jobs count for some batches. See sql/dependencies/read_outsiders.sql."""
    return fetch_rows(connection, "dependencies/read_outsiders", {"ids": bigints(ids)}, Outsiders)


def count_batch(connection: Executor, batch_id: int) -> BatchProgress:
    """Return how far a batch has come. See sql/dependencies/count_batch.sql."""
    (progress,) = fetch_rows(
        connection, "dependencies/count_batch", {"batch_id": batch_id}, BatchProgress
    )
    return progress


def keep_parents(
    connection: Executor, *, starts_at: datetime | None, ends_at: datetime | None
) -> int:
    """Note outcomes that are about to be dropped. See sql/dependencies/keep_parents.sql."""
    params = {"starts_at": starts_at, "ends_at": ends_at}
    return len(fetch_values(connection, "dependencies/keep_parents", params))


def keep_members(
    connection: Executor, *, starts_at: datetime | None, ends_at: datetime | None
) -> None:
    """Record outcomes of members before they are dropped. See sql/dependencies/keep_members.sql."""
    execute(connection, "dependencies/keep_members", {"starts_at": starts_at, "ends_at": ends_at})


def forget_dependencies(
    connection: Executor, *, starts_at: datetime | None, ends_at: datetime | None
) -> int:
    """Forget those of dropped history. See sql/dependencies/forget_dependencies.sql."""
    params = {"starts_at": starts_at, "ends_at": ends_at}
    return len(fetch_values(connection, "dependencies/forget_dependencies", params))


def forget_batches(connection: Executor, *, retention: timedelta, limit: int) -> int:
    """Forget batches that have ended long ago. See sql/dependencies/forget_batches.sql."""
    params = {"retention": retention, "limit": limit}
    return len(fetch_values(connection, "dependencies/forget_batches", params))
