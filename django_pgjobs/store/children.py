"""Statements for cancelling the children of workflows."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from datetime import timedelta

from .connections.arrays import bigints
from .execute import Executor, JobId, execute, fetch_values, run
from .keys import redrivable_for


def request_cancellation(
    connection: Executor, ids: Iterable[int], *, token: str, tenants: Collection[int] | None
) -> None:
    """Store a request for these workflows. See sql/children/request_cancellation.sql."""
    params = {
        "ids": bigints(ids),
        "token": token,
        "tenants": None if tenants is None else list(tenants),
        "period": redrivable_for(),
    }
    execute(connection, "children/request_cancellation", params)


def record_needs(connection: Executor, found: Sequence[tuple[JobId, str | None]]) -> None:
    """Record jobs that stand in for new ones with a meta. See sql/children/record_needs.sql."""
    params = {
        "ids": bigints(job_id for job_id, _ in found),
        "metas": [meta for _, meta in found],
        "period": redrivable_for(),
    }
    execute(connection, "children/record_needs", params)


def list_children(connection: Executor, ids: list[int] | None) -> list[JobId]:
    """Return the unfinished children of workflows. See sql/children/list_children.sql."""
    return fetch_values(connection, "children/list_children", {"ids": ids})


def check_children(connection: Executor, ids: Iterable[JobId]) -> dict[JobId, JobId]:
    """Map the jobs to cancel to their workflows. See sql/children/check_children.sql."""
    return dict(run(connection, "children/check_children", {"ids": bigints(ids)}))


def is_withdrawn(connection: Executor, job_id: int) -> bool:
    """Return whether a workflow must start no further step. See sql/children/is_withdrawn.sql."""
    return any(fetch_values(connection, "children/is_withdrawn", {"id": job_id}))


def schedule_sweeps(
    connection: Executor, ids: Iterable[JobId] = (), *, delay: timedelta = timedelta(0)
) -> None:
    """Have maintenance look for late children. See sql/children/schedule_sweeps.sql."""
    execute(connection, "children/schedule_sweeps", {"ids": bigints(ids), "delay": delay})


def take_sweeps(connection: Executor, *, limit: int) -> bool:
    """Return whether a sweep was due. See sql/children/take_sweeps.sql."""
    return bool(fetch_values(connection, "children/take_sweeps", {"limit": limit}))
