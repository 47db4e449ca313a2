"""Link new jobs to their batch and to the jobs that they depend on.

Two special cases change which jobs a new job waits for:

- A member of a new batch may be a duplicate of an existing job with the same unique key. That job
  is an *outsider*: it isn't in the batch, but the batch's dependents wait for it too.
- A parent may have been superseded by ``replace``. The new job then waits for the parent's
  *successor*, which is the job that has replaced it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

from ...conf import get_settings
from ...exceptions import EnqueueError, InvalidOption
from ...store.enqueue import NewJob
from ...store.execute import JobId
from ...store.gates.batches import find_outsiders, join_batch, keep_batch_open, read_outsiders
from ...store.gates.dependencies import Dependency, add_dependencies, parse_gate_id
from ..keys.succession import follow_successors
from .after_commit import unblock_after_commit

_PROBLEMS: Final = {
    "unknown": "There is no batch {batch}. It was rolled back, its transaction has not committed "
    "yet, or it is older than the history's retention.",
    "ended": "Batch {batch} has finished. You can add jobs in the transaction that creates it, or "
    "while it has an unfinished member.",
    "circle": "A job in batch {batch} would wait for a job that may itself wait for the batch. It "
    "can only wait for other members of the batch, and for jobs older than the batch.",
}


def link_jobs(connection: BaseDatabaseWrapper, jobs: Sequence[tuple[JobId, NewJob]]) -> None:
    """Link jobs that were just inserted in the same transaction.

    Raises:
        EnqueueError: a job can't join its batch, or a parent doesn't exist. The caller rolls back.
    """
    # A job has a new_batch_id if this same enqueue creates that batch.
    new_batch_ids = {job.new_batch_id for _, job in jobs if job.new_batch_id}
    parent_ids = {dependency.parent_id for _, job in jobs for dependency in job.dependencies}
    if parent_ids:
        has_older_parents = bool(parent_ids - new_batch_ids)
        batches = read_outsiders(connection, parent_ids) if has_older_parents else []
        outsiders = {batch.batch_id: batch.job_ids for batch in batches}
        gates = _add_parents(connection, _collect_dependencies(connection, jobs, outsiders))
        # Check the gates after the commit, in case a parent has finished already. Skip a batch
        # that this call creates: it can't end before the commit, so its last member will do that.
        unblock_after_commit(gate for gate in gates if parse_gate_id(gate) not in new_batch_ids)

    # Add the jobs to their batches.
    for batch_id, ids in _by_batch(jobs).items():
        if batch_id not in new_batch_ids:
            # Keep the batch from finishing until this transaction ends.
            keep_batch_open(connection, batch_id)
        members = join_batch(connection, batch_id, ids, is_new=batch_id in new_batch_ids)
        problems = [member.problem for member in members if member.problem]
        if problems:
            hint = _shard_hint() if problems[0] == "unknown" else ""
            raise EnqueueError(_PROBLEMS[problems[0]].format(batch=batch_id) + hint)


def check_duplicates_are_members(
    connection: BaseDatabaseWrapper, holders: Sequence[tuple[JobId, NewJob]]
) -> None:
    """Check that existing jobs, which held the keys of new ones, are in the requested batches.

    Raises:
        EnqueueError: the batch would not wait for one of them. The caller rolls back.
    """
    for batch_id, ids in _by_batch(holders).items():
        if outsider_ids := find_outsiders(connection, batch_id, ids):
            job_id = outsider_ids[0]
            raise EnqueueError(
                f"Job {job_id} has the same key as a new job for batch {batch_id}, but is not in "
                "that batch, so the batch would not wait for it. Enqueue the job without the "
                f"batch, or try again when job {job_id} has finished."
            )


def _by_batch(jobs: Sequence[tuple[JobId, NewJob]]) -> dict[int, list[JobId]]:
    batches: dict[int, list[JobId]] = defaultdict(list)
    for job_id, job in jobs:
        if job_id and job.batch_id is not None:
            batches[job.batch_id].append(job_id)
    return batches


def _collect_dependencies(
    connection: BaseDatabaseWrapper,
    jobs: Sequence[tuple[JobId, NewJob]],
    outsiders: Mapping[int, Sequence[JobId]],
) -> Sequence[tuple[JobId, Dependency]]:
    """Return each job's dependencies, with replaced parents swapped for their successors.

    ``outsiders`` maps a parent batch to the non-members that hold the keys of its jobs.
    """
    # Follow successors first, because a successor may also be an outsider.
    by_job: dict[JobId, list[Dependency]] = defaultdict(list)
    requested = [(job_id, dependency) for job_id, job in jobs for dependency in job.dependencies]
    for job_id, dependency in follow_successors(connection, requested):
        by_job[job_id].append(dependency)
    dependencies = [
        (job_id, dependency)
        for job_id, job in jobs
        for dependency in _parents_with_outsiders(job, by_job[job_id], outsiders)
    ]
    if any(outsiders.values()):
        # An outsider may have been superseded too.
        return follow_successors(connection, dependencies)
    return dependencies


def _parents_with_outsiders(
    job: NewJob, requested: Sequence[Dependency], outsiders: Mapping[int, Sequence[JobId]]
) -> list[Dependency]:
    """Return a job's parents, adding the non-members that hold keys of its parent batches.

    Raises:
        InvalidOption: a parent would have to both succeed and fail.
    """
    parents = {dependency.parent_id: dependency for dependency in requested}
    for batch in requested:
        for job_id in outsiders.get(batch.parent_id, ()):
            # The outsider must have the outcome that is required of its batch.
            implied = Dependency(job_id, is_batch=False, wants=batch.wants)
            existing = parents.get(job_id, implied)
            if existing.wants == "failure" and batch.wants == "success":
                raise InvalidOption(
                    f"{job.job_name} waits for job {job_id} to fail, but also for it to succeed, "
                    f"because it holds the key of a job in batch {batch.parent_id}."
                )
            parents[job_id] = existing.stricter(implied)
    return list(parents.values())


def _add_parents(
    connection: BaseDatabaseWrapper, dependencies: Sequence[tuple[JobId, Dependency]]
) -> list[str]:
    """Block jobs until their parents have finished, and return the gates where they wait."""
    added = add_dependencies(connection, dependencies)
    for dependency in added:
        missing_id = dependency.missing_id
        if missing_id is not None:
            raise EnqueueError(
                f"There is no job or batch {missing_id} to wait for. It was rolled back, its "
                "transaction has not committed yet, or it is older than the history's retention. "
                "Enqueue both in one transaction, or this one after the other has committed."
                + _shard_hint()
            )
    return [dependency.gate for dependency in added if dependency.gate is not None]


def _shard_hint() -> str:
    settings = get_settings()
    if not settings.shards:
        return ""
    return f" It may also be on another shard: the new job belongs on {settings.database!r}."
