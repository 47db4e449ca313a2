"""Replace jobs that have the same key, and hand their dependencies over to the successor.

A duplicate that hasn't started usually gets the new arguments. One that can't be changed is
*superseded* instead: it starts no further attempt, and a new job, its *successor*, takes its
place. A *shared* key is one that a job has without holding it in the unique index.

The statements named ``*_duplicates`` lock any jobs by id. Their callers pass the jobs that have
the key of a new one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime

from ..connections.placeholders import bigints
from ..enqueue import NewJob, key_gate
from ..execute import Executor, JobId, execute, fetch_rows, fetch_values, run
from ..history import read_first_end
from .unique_keys import key_policies


@dataclass(frozen=True, slots=True)
class Replaced:
    """A job that has new arguments.

    Attributes:
        queue_name: where it is pending; None if it is not.
        gates: where other jobs may now be unblocked.
    """

    queue_name: str | None
    gates: list[str]


@dataclass(frozen=True, slots=True)
class Superseded:
    """A job that will not run again, its successor if known, and the gates its end may open."""

    id: JobId
    successor_id: JobId | None
    gates: list[str]


def list_parent_ids(connection: Executor, ids: Iterable[JobId]) -> list[JobId]:
    """Return the ids of the jobs and batches that these jobs depend on."""
    return fetch_values(connection, "keys/list_parent_ids", {"ids": bigints(ids)})


def inherit_parents(
    connection: Executor, job_id: JobId, old_ids: Iterable[JobId], parent_ids: Iterable[JobId]
) -> list[str]:
    """Make a new job wait for ``parent_ids``, which are parents of the jobs that it supersedes.

    ``old_ids`` are those jobs. Return the gate at which the new job is blocked, if any, as a list.
    """
    params = {"id": job_id, "old_ids": bigints(old_ids), "parent_ids": bigints(parent_ids)}
    return fetch_values(connection, "keys/inherit_parents", params)


def find_followers(
    connection: Executor, ids: Iterable[JobId], parent_ids: Iterable[JobId]
) -> list[JobId]:
    """Return those of ``ids`` that wait for any of ``parent_ids``, directly or not."""
    params = {"ids": bigints(ids), "parent_ids": bigints(parent_ids)}
    return fetch_values(connection, "keys/find_followers", params)


def lock_duplicates(connection: Executor, ids: Iterable[JobId]) -> list[JobId]:
    """Lock jobs without waiting; return those locked."""
    return fetch_values(connection, "keys/lock_duplicates", {"ids": bigints(ids)})


def wait_for_duplicates(connection: Executor, ids: Iterable[JobId]) -> list[JobId]:
    """Lock jobs, waiting if necessary; return those that are still unfinished."""
    return fetch_values(connection, "keys/wait_for_duplicates", {"ids": bigints(sorted(ids))})


def find_started(connection: Executor, ids: Iterable[JobId]) -> list[JobId]:
    """Return those of the finished jobs in ``ids`` that had started."""
    job_ids = list(ids)
    params = {"ids": bigints(job_ids), "since": read_first_end(connection, job_ids)}
    return fetch_values(connection, "keys/find_started", params)


def find_cancelled(connection: Executor, ids: Iterable[int]) -> dict[JobId, datetime]:
    """Map the jobs that were cancelled, or completed after a replace, to when they finished."""
    return dict(run(connection, "keys/find_cancelled", {"ids": bigints(ids)}))


def find_successors(connection: Executor, cancelled: Mapping[JobId, datetime]) -> dict[int, JobId]:
    """Map the superseded jobs in a result of ``find_cancelled`` to their successors."""
    params = {
        "ids": bigints(cancelled),
        "completed_at": list(cancelled.values()),
        "since": min(cancelled.values(), default=None),
    }
    return dict(run(connection, "keys/find_successors", params))


def supersede_jobs(connection: Executor, ids: Iterable[JobId]) -> None:
    """Take locked jobs' keys out of the unique index, and block the jobs permanently."""
    execute(connection, "keys/supersede_jobs", {"ids": bigints(ids)})


def mark_superseded(connection: Executor, ids: Iterable[JobId]) -> None:
    """Make the running attempts of jobs their last."""
    execute(connection, "keys/mark_superseded", {"ids": bigints(ids)})


def index_key(connection: Executor, job_id: JobId) -> None:
    """Put a locked job's shared key into the unique index."""
    execute(connection, "keys/index_key", {"id": job_id})


def find_superseded(connection: Executor, ids: Iterable[JobId]) -> list[JobId]:
    """Return the claimed jobs that must not start, because another job has newer arguments."""
    return fetch_values(connection, "keys/find_superseded", {"ids": bigints(ids)})


def hand_over_dependents(
    connection: Executor, ids: list[JobId] | None, *, has_succeeded: bool = False
) -> list[Superseded]:
    """Make the jobs and batches that wait for superseded jobs wait for their successors.

    Return the superseded jobs, which the caller must end in the same transaction.

    Args:
        ids: the jobs to check. None means some of those that are blocked as superseded.
        has_succeeded: the jobs are still running, and the caller has found that they were
            replaced.
    """
    params = {"ids": ids, "has_succeeded": has_succeeded}
    return fetch_rows(connection, "keys/hand_over_dependents", params, Superseded)


def replace_jobs(connection: Executor, changes: Mapping[JobId, NewJob]) -> list[Replaced]:
    """Give new arguments to locked jobs."""
    jobs = list(changes.values())
    params = {
        "ids": bigints(changes),
        "payloads": [job.payload for job in jobs],
        "payload_versions": [job.payload_version for job in jobs],
        "metas": [job.meta for job in jobs],
        "scheduled_at": [job.scheduled_at for job in jobs],
        "delays": [job.delay for job in jobs],
        "expires_at": [job.expires_at for job in jobs],
        "expires_in": [job.expires_in for job in jobs],
        "group_keys": [job.group_key for job in jobs],
        # Whether the start time changes too.
        "postpones": [job.sets_time for job in jobs],
        "sets_expiry": [job.sets_expiry for job in jobs],
        "at_most": [policy.at_most for policy in key_policies(jobs)],
        "debounce_gates": [key_gate(job) if job.is_debounced else None for job in jobs],
    }
    return fetch_rows(connection, "keys/replace_jobs", params, Replaced)
