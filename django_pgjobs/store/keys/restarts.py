"""Statements for a key that is enqueued again while its job is being cancelled.

The job that is being cancelled is the *predecessor*. It may still complete, so it isn't known yet
whether the new enqueue's work will be done. The new job, its *successor*, therefore waits for the
outcome. It runs unless the predecessor completes, in which case it is completed without running.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import timedelta
from enum import StrEnum

from ..connections.placeholders import bigints
from ..execute import Executor, JobId, execute, fetch_rows, run


class HolderState(StrEnum):
    """The state of a job that has a key, but that a new enqueue of the key can't rely on."""

    #: It is running, and its cancellation was requested. It may still complete.
    BEING_CANCELLED = "stopping"
    #: Likewise, but a replace has superseded it, so its outcome doesn't count.
    SUPERSEDED = "superseded"
    #: It is a successor, and its predecessor is still running.
    STANDBY = "standby"
    #: It is a successor that is about to be completed, because its predecessor has completed.
    UNNEEDED = "unneeded"


@dataclass(frozen=True, slots=True)
class UnneededSuccessor:
    """A successor whose predecessor has completed with ``result``, which is JSON text."""

    successor_id: JobId
    predecessor_id: JobId
    result: str | None
    job_name: str
    payload: str
    meta: str | None


def read_outgoing(connection: Executor, ids: Collection[JobId]) -> dict[JobId, HolderState]:
    """Return the states of the *outgoing* jobs among ``ids``: those with a ``HolderState``."""
    rows = run(connection, "keys/read_outgoing", {"ids": bigints(ids)}) if ids else []
    return {job_id: HolderState(state) for job_id, state in rows}


def yield_key(connection: Executor, tenant_id: int, job_name: str, key: str | None) -> None:
    """Take a key out of the unique index for a successor, if its holder is being cancelled.

    The holder keeps the key outside the index until it ends, so that an enqueue still finds it if
    the successor is cancelled first.
    """
    params = {"tenant_id": tenant_id, "job_name": job_name, "idempotency_key": key}
    execute(connection, "keys/yield_key", params)


def begin_periods(connection: Executor, periods: Mapping[JobId, timedelta]) -> None:
    """Start the ``unique_for`` periods of successors, counted from their enqueue."""
    params = {"ids": bigints(periods), "periods": list(periods.values())}
    execute(connection, "keys/begin_periods", params)


def read_work_done(connection: Executor, ids: Collection[JobId]) -> list[UnneededSuccessor]:
    """Return the successors among ``ids`` whose predecessor has completed, with its result."""
    params = {"ids": bigints(ids)}
    return fetch_rows(connection, "keys/read_work_done", params, UnneededSuccessor) if ids else []


def complete_successor(
    connection: Executor, job_id: JobId, result: str | None, cleaned_arguments: str | None
) -> None:
    """Record that a job's predecessor has done its work."""
    params = {"id": job_id, "result": result, "cleaned": cleaned_arguments}
    execute(connection, "keys/complete_successor", params)
