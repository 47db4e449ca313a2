"""Statements for dependencies between jobs. See docs/internals/gates.md.

A dependent is blocked on one parent at a time, at the gate ``job ID`` or ``batch ID``. When that
parent finishes, the dependent is *resolved*: it moves on to another unfinished parent, is
unblocked, or has to be cancelled because a parent didn't end as it required. A worker resolves
dependents only after a job that is *marked* as having some (``watch_jobs``).

A redrive can undo a parent's failure, so it must not overlap with cancelling that parent's
dependents. A redrive calls ``lock_cancellations``, and a transaction that wants to cancel calls
``begin_cancellations``. They take conflicting advisory locks.

"Hold" has two meanings in the names of statements. ``hold_jobs`` and ``hold_dependents`` block
jobs at a gate. ``lock_cancellations`` changes no job, and only takes those locks.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from operator import attrgetter
from typing import Any, Final

from ...schema.gate_names import BATCH, JOB
from ..connections.placeholders import bigints
from ..execute import (
    Call,
    Executor,
    JobId,
    execute,
    fetch_rows,
    fetch_value,
    fetch_values,
    is_in_transaction,
    run,
)

#: The maximum number of jobs that one call of ``resolve_dependents`` handles.
MAX_RESOLVED: Final = 500


@dataclass(frozen=True, slots=True)
class Dependency:
    """A dependency on a job or batch, which ``wants`` an outcome: success, failure or end."""

    parent_id: int
    is_batch: bool
    wants: str

    def stricter(self, other: Dependency) -> Dependency:
        """Return the stricter of two dependencies on one parent.

        Success is stricter than failure, which is stricter than end.
        """
        # Comparing the words works because "end" < "failure" < "success".
        return max(self, other, key=lambda dependency: dependency.wants)


@dataclass(frozen=True, slots=True)
class AddedDependency:
    """A row of ``add_dependencies``: the gate where a new job is blocked, or a missing parent."""

    gate: str | None
    missing_id: int | None


@dataclass(frozen=True, slots=True)
class ResolvedJob:
    """The new state of a job whose parent has finished.

    Attributes:
        queue_name: its queue, if it was unblocked.
        gate: its next gate, if it is still blocked.
        reason: the message to cancel it with, if its condition isn't met. The caller cancels it.
        needs_lock: it has a ``reason``, or would run because a parent has failed. A redrive could
            change either, so resolve it again after ``begin_cancellations``.
        is_unneeded: its cancellation doesn't count as a failure.
        cause_id: the job or batch that the reason names.
    """

    id: JobId
    queue_name: str | None
    gate: str | None
    reason: str | None
    needs_lock: bool
    is_unneeded: bool
    cause_id: int | None = None


@dataclass(frozen=True, slots=True)
class Descendant:
    """A blocked job that directly or indirectly depends on the success of another job.

    Attributes:
        needs: the parents that must succeed. If one of them fails, this job can't run.
        awaits: what it may still be waiting for: its unfinished parents, whatever outcome it
            requires of them, and the batches that it depends on.
    """

    id: JobId
    needs: list[int]
    awaits: list[int]


@dataclass(frozen=True, slots=True)
class EndedParent:
    """The outcome of a finished job that another job depended on.

    Attributes:
        id: the job's id.
        name: the job's name.
        status: completed, dead or cancelled.
        result: the value that its handler returned. It raises as ``EnqueuedJob.result`` does.
            If the job is dead or cancelled, it is None in ``context.parents``, but raises
            ``ResultNotStored`` after a wait.
        error: the error message, if it did not succeed.
    """

    id: JobId
    name: str
    status: str | None
    result: Any
    error: str | None

    @property
    def has_result(self) -> bool:
        """Whether the job is completed, and its result was stored and has not been erased."""
        return self.status == "completed"


@dataclass(frozen=True, slots=True)
class BatchProgress:
    """The number of jobs in a batch that are unfinished, and that are in each final state.

    ``unneeded`` counts those of the cancelled jobs that aren't failures: fallbacks that had no
    reason to run, and the jobs after them.
    """

    unfinished: int
    completed: int
    dead: int
    cancelled: int
    unneeded: int = field(default=0, compare=False)

    @property
    def total(self) -> int:
        """The number of jobs in the batch."""
        return self.unfinished + self.completed + self.dead + self.cancelled


def gates_opened_by(job_id: JobId, batch_id: int) -> list[str]:
    """Return the gates that may open when a job finishes.

    ``batch_id`` is the job's column of that name, which doubles as the mark of a job with
    dependents: a marked job that isn't in a batch has its own id there.
    """
    if batch_id == job_id:
        return [f"{JOB}{job_id}"]
    return [f"{JOB}{job_id}", f"{BATCH}{batch_id}"]


def parse_gate_id(gate: str) -> int:
    """Return the id in ``job ID`` or ``batch ID``."""
    return int(gate.rpartition(" ")[2])


def add_dependencies(
    connection: Executor, dependencies: Iterable[tuple[JobId, Dependency]]
) -> list[AddedDependency]:
    """Block new jobs until their parents finish. If a parent is missing, the caller rolls back."""
    pairs = list(dependencies)
    params = {
        "job_ids": [job_id for job_id, _ in pairs],
        "parent_ids": [dependency.parent_id for _, dependency in pairs],
        "is_batch": [dependency.is_batch for _, dependency in pairs],
        "wants": [dependency.wants for _, dependency in pairs],
    }
    return fetch_rows(connection, "dependencies/add_dependencies", params, AddedDependency)


def hold_jobs(connection: Executor, ids: Sequence[JobId]) -> list[str]:
    """Block the redriven jobs that have parents, and return the gates at which they wait.

    They are blocked even if their parents have finished, so that ``resolve_dependents`` decides
    again whether they may run.
    """
    return fetch_values(connection, "dependencies/hold_jobs", {"ids": bigints(ids)})


def hold_dependents(connection: Executor, ids: Sequence[JobId]) -> list[str]:
    """Block the jobs that the failure of these parents had unblocked, now that they are redriven.

    Those are fallbacks, batch callbacks and jobs with ``after_ended``, unless they are under way.
    Return the gates to check after the commit.
    """
    return fetch_values(connection, "dependencies/hold_dependents", {"ids": bigints(ids)})


def watch_jobs(connection: Executor, ids: Sequence[int]) -> list[JobId]:
    """Mark jobs as having dependents. Return those that stay unmarked because they are locked."""
    params = {"ids": bigints(ids), "is_alone": not is_in_transaction(connection)}
    return fetch_values(connection, "dependencies/watch_jobs", params)


def find_unfinished_parents(connection: Executor, ids: Iterable[int]) -> set[int]:
    """Return those of ``ids`` that are unfinished jobs, as opposed to finished jobs or batches."""
    params = {"ids": bigints(ids)}
    return set(fetch_values(connection, "dependencies/find_unfinished_parents", params))


def resolve_dependents(
    connection: Executor, gates: Iterable[str], *, is_locked: bool = False
) -> list[ResolvedJob]:
    """Resolve the jobs at the gates of finished parents, and resume workflows that wait for them.

    Pass ``is_locked`` once ``begin_cancellations`` has succeeded. Without it, a job that would run
    because of a failure stays blocked, since a redrive may be undoing that failure.
    """
    return fetch_rows(
        connection, *resolve_dependents_call(gates, is_locked=is_locked), ResolvedJob
    )


def resolve_dependents_call(gates: Iterable[str], *, is_locked: bool = False) -> Call:
    """Return the statement of ``resolve_dependents``."""
    unique_gates = sorted(set(gates))
    return "dependencies/resolve_dependents", {
        "gates": unique_gates,
        "ids": bigints(map(parse_gate_id, unique_gates)),
        "is_locked": is_locked,
    }


def find_unsettled(connection: Executor, gates: Sequence[str]) -> list[str]:
    """Return those of the gates whose dependents no worker is going to unblock.

    Their parent has finished already, or isn't marked. The caller checks them again later.
    """
    params = {"gates": list(gates), "ids": bigints(map(parse_gate_id, gates))}
    return fetch_values(connection, "dependencies/find_unsettled", params)


def lock_descendants(
    connection: Executor, ids: Iterable[JobId], *, limit: int
) -> list[Descendant]:
    """Lock the jobs that need these to succeed, directly or not. Return them, parents first."""
    params = {"ids": bigints(ids), "limit": limit}
    return fetch_rows(connection, "dependencies/lock_descendants", params, Descendant)


def begin_cancellations(connection: Executor) -> bool:
    """Try to lock redrives out until the commit, without waiting. Return whether that worked.

    Only then may this transaction cancel the dependents of failed jobs.
    """
    return bool(fetch_value(connection, "dependencies/begin_cancellations", {}))


def lock_cancellations(connection: Executor) -> None:
    """Take a redrive's locks, so that no dependents are cancelled until this transaction ends."""
    execute(connection, "dependencies/lock_cancellations", {})


def find_dependents(
    connection: Executor, ids: Sequence[JobId], *, limit: int, without: Iterable[JobId] = ()
) -> list[JobId]:
    """Return the jobs that were cancelled, directly or not, because these jobs failed.

    ``without`` has dependents that can't be redriven, so the search doesn't go through them.
    """
    params = {"ids": bigints(ids), "without": bigints(without), "limit": limit}
    return fetch_values(connection, "dependencies/find_dependents", params)


def find_unmet(
    connection: Executor, ids: Iterable[int], *, manual: bool = False
) -> dict[JobId, JobId | None]:
    """Find the jobs that their parents would cancel again right after a redrive.

    Each maps to a parent that had to succeed and didn't. It maps to None if that parent has left
    the history, or if the job needed a failure.

    By default, this checks only the jobs that were cancelled because of their parents. With
    ``manual``, it checks all of ``ids``, such as those that an operator has cancelled.
    """
    params = {"ids": bigints(ids), "manual": manual}
    return dict(run(connection, "dependencies/find_unmet", params))


def find_busy_fallbacks(connection: Executor, ids: Iterable[int]) -> dict[JobId, JobId]:
    """Map each job that can't be redriven to the fallback that is doing its work."""
    return dict(run(connection, "dependencies/find_busy_fallbacks", {"ids": bigints(ids)}))


def lock_fallbacks(connection: Executor, ids: Iterable[int], *, caller: int | None) -> set[JobId]:
    """Lock the fallbacks of jobs before a redrive, so that no worker claims them.

    Return the jobs that can't be redriven, because a fallback is under way or already locked.
    ``caller`` is the job whose handler redrives, if any: a fallback may retry its own parent.
    """
    params = {"ids": bigints(ids), "caller": caller}
    return set(fetch_values(connection, "dependencies/lock_fallbacks", params))


def find_contended(connection: Executor, ids: Iterable[int]) -> dict[JobId, bool]:
    """Return the jobs that a cancellation has missed because another session had locked them.

    Each maps to True if a redrive may hold its lock: the job is a dependent, and another session
    has a redrive open. The caller chooses by that how long to wait for the lock.
    """
    return dict(run(connection, "dependencies/find_contended", {"ids": bigints(ids)}))


def read_parents(connection: Executor, job_id: int) -> list[EndedParent]:
    """Return the outcomes of a job's parents, oldest first, with their results as JSON text."""
    parents = fetch_rows(connection, "dependencies/read_parents", {"job_id": job_id}, EndedParent)
    # A job can depend on the same parent both directly and through the parent's batch.
    parents_by_id = {parent.id: parent for parent in parents}
    return sorted(parents_by_id.values(), key=attrgetter("id"))


def keep_parents(
    connection: Executor, *, starts_at: datetime | None, ends_at: datetime | None
) -> int:
    """Save the outcomes of parent jobs whose history partition is about to be dropped.

    The two times are the partition's bounds. Return the number of dependents that were updated.
    """
    params = {"starts_at": starts_at, "ends_at": ends_at}
    return len(fetch_values(connection, "dependencies/keep_parents", params))


def delete_dependencies(
    connection: Executor, *, starts_at: datetime | None, ends_at: datetime | None
) -> int:
    """Delete the dependencies of the jobs in a partition with these bounds. Return how many."""
    params = {"starts_at": starts_at, "ends_at": ends_at}
    return len(fetch_values(connection, "dependencies/delete_dependencies", params))
