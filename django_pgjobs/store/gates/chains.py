"""Read the chain of dependencies that a job is part of."""

from __future__ import annotations

from dataclasses import dataclass

from ..connections.placeholders import bigints
from ..execute import Executor, fetch_rows, run


@dataclass(frozen=True, slots=True)
class ChainLink:
    """A job and the job or batch that it depends on."""

    job_id: int
    parent_id: int
    is_batch: bool


def list_chain(connection: Executor, job_id: int, *, limit: int) -> list[ChainLink]:
    """Return the dependencies around a job."""
    params = {"job_id": job_id, "limit": limit}
    return fetch_rows(connection, "dependencies/list_chain", params, ChainLink)


def list_affected(connection: Executor, ids: list[int], *, limit: int) -> list[tuple[int, bool]]:
    """Return each job that waits for these, and whether their failure would cancel it."""
    return run(connection, "dependencies/list_affected", {"ids": bigints(ids), "limit": limit})
