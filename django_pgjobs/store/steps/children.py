"""Statements for cancelling the children of workflows.

A *workflow* is a job with steps, and its *children* are the jobs that it has enqueued. Cancelling
them stores a *request*, so that children that are enqueued later are cancelled too. A ``token``
identifies the request on every shard.

Children may be on other shards. A *forward* is a note that a request has yet to be copied to them.
A *sweep* is a search by the maintenance process for children that were enqueued too late for the
cancellation to see them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from ..connections.placeholders import bigints
from ..execute import Executor, JobId, execute, fetch_rows, fetch_values, run
from ..keys.unique_keys import redrive_period

#: The start of a request's token, if the children are to end without their ``on_failure`` hooks.
SKIPS_HOOKS: Final = "no-hooks:"


@dataclass(frozen=True, slots=True)
class CancellationToForward:
    """A request to cancel a workflow's children, which other shards may not have yet."""

    workflow_id: JobId
    token: str


def request_cancellation(
    connection: Executor, ids: Iterable[int], *, token: str, tenants: Collection[int] | None
) -> None:
    """Store a request to cancel the children of these workflows, including later ones.

    It applies to the jobs of ``tenants``, or with None to all.
    """
    params = {
        "ids": bigints(ids),
        "token": token,
        "tenants": None if tenants is None else list(tenants),
        "period": redrive_period(),
    }
    execute(connection, "children/request_cancellation", params)


def add_forwards(
    connection: Executor, ids: Iterable[JobId], *, token: str, successor_id: JobId
) -> None:
    """Record that a cancellation request has to be forwarded to the other shards."""
    params = {"ids": bigints(ids), "token": token, "successor_id": successor_id}
    execute(connection, "children/add_forwards", params | {"period": redrive_period()})


def list_forwards(
    connection: Executor, *, limit: int, successor_id: int | None = None
) -> list[CancellationToForward]:
    """Return the cancellation requests that have yet to be forwarded to the other shards.

    With ``successor_id``, return only those for the workflows that this job has superseded.
    """
    params = {"successor_id": successor_id, "limit": limit}
    return fetch_rows(connection, "children/list_forwards", params, CancellationToForward)


def deliver_forwards(target: Executor, forwards: Iterable[CancellationToForward]) -> None:
    """Store requests on another shard. This is safe to repeat."""
    for forward in forwards:
        request_cancellation(target, [forward.workflow_id], token=forward.token, tenants=None)
    schedule_sweeps(target)


def delete_forwards(connection: Executor, forwards: Sequence[CancellationToForward]) -> None:
    """Delete the forwards whose requests have reached every shard."""
    keys = [f"{forward.workflow_id} {forward.token}" for forward in forwards]
    execute(connection, "children/delete_forwards", {"keys": keys, "limit": len(keys)})


def record_needs(connection: Executor, duplicates: Sequence[tuple[JobId, str | None]]) -> None:
    """Record that enqueues rely on existing jobs, so that cancelling a workflow spares those.

    An enqueue relies on the job that it has returned as a duplicate. Each of ``duplicates`` is
    that job's id, and the meta that the new job would have had.
    """
    params = {
        "ids": bigints(job_id for job_id, _ in duplicates),
        "metas": [meta for _, meta in duplicates],
        "period": redrive_period(),
    }
    execute(connection, "children/record_needs", params)


def list_children(connection: Executor, ids: list[int] | None) -> list[JobId]:
    """Return the unfinished children of workflows."""
    return fetch_values(connection, "children/list_children", {"ids": ids})


def check_children(connection: Executor, ids: Iterable[JobId]) -> dict[JobId, JobId]:
    """Map each of these jobs that must be cancelled with a workflow to that workflow."""
    return dict(run(connection, "children/check_children", {"ids": bigints(ids)}))


def has_requests(connection: Executor, ids: Iterable[int]) -> bool:
    """Return whether any of these workflows has a request to cancel its children."""
    return bool(run(connection, "children/has_requests", {"ids": bigints(ids)}))


def is_withdrawn(connection: Executor, job_id: int) -> bool:
    """Return whether a workflow must start no further step, although it isn't cancelled yet.

    It is then a child that is to be cancelled, or was superseded along with its children.
    """
    return any(fetch_values(connection, "children/is_withdrawn", {"id": job_id}))


def schedule_sweeps(
    connection: Executor, ids: Iterable[JobId] = (), *, delay: timedelta = timedelta(0)
) -> None:
    """Have maintenance look for children that were enqueued after a workflow was cancelled.

    It looks after ``delay``, and again when the running attempts of the jobs in ``ids`` end.
    """
    execute(connection, "children/schedule_sweeps", {"ids": bigints(ids), "delay": delay})


def take_sweeps(connection: Executor, *, limit: int) -> bool:
    """Delete the due reminders of ``schedule_sweeps``; return whether there were any."""
    return bool(fetch_values(connection, "children/take_sweeps", {"limit": limit}))
