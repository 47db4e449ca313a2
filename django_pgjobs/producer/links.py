"""Connect new jobs with others: their batch and what they wait for."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final

from ..conf import get_settings
from ..exceptions import EnqueueError, InvalidOption
from ..store.enqueue import NewJob
from ..store.execute import JobId
from ..store.gates.dependencies import (
    Dependency,
    add_dependencies,
    find_outsiders,
    hold_batch,
    join_batch,
    read_outsiders,
)
from .after_commit import unblock_after_commit

_PROBLEMS: Final = {
    "unknown": "There is no batch {batch}. It was rolled back, its transaction has not committed "
    "yet, or it ended before the retention of the history.",
    "ended": "Batch {batch} has ended: jobs can be added in the transaction that creates it, and "
    "while it has an unfinished member.",
    "circle": "A job of batch {batch} would wait for one that may wait for the batch itself. It "
    "can wait for others of the batch, and for jobs that are older than it.",
}


def link_jobs(connection: Any, jobs: Sequence[tuple[JobId, NewJob]]) -> None:
    """Connect jobs that were just written in the same transaction.

    Raises:
        EnqueueError: a job cannot be in its batch, or waits for one that does not exist. The
            caller rolls back.
    """
    parent_ids = {one.parent_id for _, job in jobs for one in job.dependencies}
    if parent_ids:
        outsiders = {one.batch_id: one.job_ids for one in read_outsiders(connection, parent_ids)}
        wanted = [(job_id, one) for job_id, job in jobs for one in _parents_of(job, outsiders)]
        _have_wait(connection, wanted)
    for batch_id, ids in _by_batch(jobs).items():
        hold_batch(connection, batch_id)
        problems = [one.problem for one in join_batch(connection, batch_id, ids) if one.problem]
        if problems:
            hint = _hint_at_shards() if problems[0] == "unknown" else ""
            raise EnqueueError(_PROBLEMS[problems[0]].format(batch=batch_id) + hint)


def check_members(connection: Any, found: Sequence[tuple[JobId, NewJob]]) -> None:
    """Check that jobs which were found instead of new ones are in the batches of those.

    Raises:
        EnqueueError: what waits for the batch would not wait for one of them. The caller rolls
            back.
    """
    for batch_id, ids in _by_batch(found).items():
        for job_id in find_outsiders(connection, batch_id, ids):
            raise EnqueueError(
                f"Job {job_id} has the key of a new job of batch {batch_id}, but is not in that "
                "batch, which would end without it. Enqueue without the batch, or again when job "
                f"{job_id} has ended."
            )


def _by_batch(jobs: Sequence[tuple[JobId, NewJob]]) -> dict[int, list[JobId]]:
    batches: dict[int, list[JobId]] = defaultdict(list)
    for job_id, job in jobs:
        if job.batch_id is not None:
            batches[job.batch_id].append(job_id)
    return batches


def _parents_of(job: NewJob, outsiders: Mapping[int, Sequence[JobId]]) -> list[Dependency]:
    """Return what a job waits for, with the outsiders of batches: each by its stricter condition.

    Raises:
        InvalidOption: a parent would have to succeed and to fail.
    """
    parents = {one.parent_id: one for one in job.dependencies}
    for batch in job.dependencies:
        for job_id in outsiders.get(batch.parent_id, ()):
            wants = parents[job_id].wants if job_id in parents else "end"
            if (wants, batch.wants) == ("failure", "success"):
                raise InvalidOption(
                    f"{job.job_name} waits for the failure of job {job_id}, which has the key of "
                    f"a job of batch {batch.parent_id} and so has to succeed."
                )
            if wants == "end":
                parents[job_id] = Dependency(job_id, False, batch.wants)
    return list(parents.values())


def _have_wait(connection: Any, wanted: Sequence[tuple[JobId, Dependency]]) -> None:
    added = add_dependencies(connection, wanted)
    for one in added:
        if one.missing_id is not None:
            raise EnqueueError(
                f"There is no job or batch {one.missing_id} to wait for. It was rolled back, its "
                "transaction has not committed yet, or it ended before the retention of the "
                "history. Enqueue both in one transaction, or this one after the other's commit."
                + _hint_at_shards()
            )
    unblock_after_commit(one.gate for one in added if one.gate is not None)


def _hint_at_shards() -> str:
    settings = get_settings()
    if not settings.shards:
        return ""
    return f" Or it is on another shard than the new job, which belongs on {settings.database!r}."
