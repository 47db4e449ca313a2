"""Statements for a key whose holder will be cancelled because of its parents."""

from __future__ import annotations

from collections.abc import Sequence

from ..connections.placeholders import bigints
from ..enqueue import NewJob
from ..execute import Executor, JobId, execute, fetch_value, run
from ..gates.batches import read_members_since


def find_doomed(connection: Executor, jobs: Sequence[NewJob], ids: Sequence[JobId]) -> list[int]:
    """Return the positions (from 1) of the new jobs whose keys have doomed holders.

    ``ids`` has the holder for each job. Parents that the new job needs too don't count.
    """
    shared = [
        (position, dependency.parent_id)
        for position, job in enumerate(jobs, start=1)
        for dependency in job.dependencies
        if dependency.wants == "success"
    ]
    params = {
        "ids": bigints(ids),
        "shared_positions": bigints(position for position, _ in shared),
        "shared_ids": bigints(parent_id for _, parent_id in shared),
    }
    rows = run(connection, "keys/find_doomed", params)
    batch_ids = {batch_id for _, batch_id in rows if batch_id is not None}
    healthy = {batch_id for batch_id in batch_ids if not has_failed_member(connection, batch_id)}
    return sorted({position for position, batch_id in rows if batch_id not in healthy})


def has_failed_member(connection: Executor, batch_id: int) -> bool:
    """Return whether a batch can't succeed, because one of its members has failed."""
    params = {"batch_id": batch_id, "since": read_members_since(connection, batch_id)}
    return bool(fetch_value(connection, "keys/has_failed_member", params))


def mark_forfeited(connection: Executor, job_id: JobId) -> None:
    """Keep a locked job that has given up its key from running, whatever its parents do."""
    execute(connection, "keys/mark_forfeited", {"id": job_id})
