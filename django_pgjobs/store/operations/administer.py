"""Statements behind operator actions: cancel, change and find jobs, and expire leases.

A search reads a table in order of id, one page per call. Each call examines up to ``limit`` rows
with ids above ``after_id`` and up to ``until_id``, and the next call continues after ``last_id``.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final, TypedDict, Unpack

from ...states import EndReason, JobStatus
from ..execute import (
    Executor,
    JobId,
    execute,
    fetch_row,
    fetch_rows,
    fetch_value,
    fetch_values,
    run,
)
from ..history import read_first_end


@dataclass(frozen=True, slots=True)
class Cause:
    """Why a job is cancelled, and the id of the job or batch that is responsible, if any."""

    end_reason: EndReason = EndReason.CANCELLED
    id: int | None = None


@dataclass(frozen=True, slots=True)
class CancelledJob:
    """A job that was cancelled, or a running one whose cancellation was requested.

    Attributes:
        had_ended: the job had already been cancelled because of its parents.
    """

    id: JobId
    tenant_id: int
    status: JobStatus
    had_ended: bool = False


@dataclass(frozen=True, slots=True)
class RescheduledJob:
    """A job that was rescheduled, or was not because it would have expired by then.

    Attributes:
        queue_name: its queue, if it is now pending.
        gate: the gate that blocks it, or else its group.
    """

    id: JobId
    tenant_id: int
    is_rescheduled: bool
    queue_name: str | None
    gate: str | None


@dataclass(frozen=True, slots=True)
class AffectedJob:
    """A job that a statement has changed or deleted."""

    id: JobId
    tenant_id: int


@dataclass(frozen=True, slots=True)
class FoundForMove:
    """A job that was to be moved. ``refusal`` says why it can't be, or is empty."""

    id: JobId
    is_moved: bool
    refusal: str


@dataclass(frozen=True, slots=True)
class RenamedJob:
    """The columns that a job gets with a new name. ``payload`` and ``meta`` are JSON."""

    id: JobId
    tenant_id: int
    payload: str
    meta: str | None
    idempotency_key: str | None


@dataclass(frozen=True, slots=True)
class FoundJobs:
    """One page of a search: the jobs that match, and where to continue.

    Attributes:
        ids: the matching jobs, in ascending order.
        tenants: the tenants of those jobs.
        running: how many of them are running.
        last_id: the last id that was examined; None if there was none.
        examined: the number of rows examined.
    """

    ids: list[JobId]
    tenants: list[int]
    running: int
    last_id: JobId | None
    examined: int


@dataclass(frozen=True, slots=True)
class CountedJobs:
    """The number of matching jobs, of their tenants and of running ones, with sample ids."""

    jobs: int
    tenants: int
    running: int
    samples: list[JobId]


class FilterParams(TypedDict):
    """A filter as statement parameters. None matches any value."""

    status: str | None
    stored_names: list[str] | None
    queue: str | None
    tenants: list[int] | None
    batch_id: int | None
    since: datetime | None
    until: datetime | None


def cancel_jobs(
    connection: Executor,
    ids: Sequence[JobId],
    *,
    reason: str | list[str],
    error_class: str | None = None,
    unneeded: Sequence[JobId] = (),
    causes: Mapping[JobId, Cause] | None = None,
) -> list[CancelledJob]:
    """Cancel jobs, or request the cancellation of those that are running. Return both kinds.

    Args:
        reason: the message to store: one for all jobs, or one for each.
        error_class: None for a manual cancellation.
        unneeded: those of the jobs whose cancellation doesn't count as a failure.
        causes: the cause for each job. Defaults to a manual cancellation.
    """
    reasons = reason if isinstance(reason, list) else [reason] * len(ids)
    ordered_causes = [causes[job_id] if causes else Cause() for job_id in ids]
    params = {
        "ids": list(ids),
        "reasons": reasons,
        "end_reasons": [cause.end_reason.value for cause in ordered_causes],
        "cause_ids": [cause.id for cause in ordered_causes],
        "error_class": error_class,
        "unneeded": list(unneeded),
    }
    return fetch_rows(connection, "administer/cancel_jobs", params, CancelledJob)


def keep_cancelled(
    connection: Executor, ids: Sequence[JobId], *, reason: str
) -> list[CancelledJob]:
    """Turn cancellations for a failed parent into manual ones, which its redrive won't undo."""
    # ``since`` lets the statement skip the history from before the first of these jobs finished.
    params = {"ids": list(ids), "reason": reason, "since": read_first_end(connection, ids)}
    return fetch_rows(connection, "administer/keep_cancelled", params, CancelledJob)


def reschedule_jobs(
    connection: Executor, ids: Sequence[JobId], *, at: datetime | None, delay: timedelta | None
) -> list[RescheduledJob]:
    """Make jobs that aren't running due ``at`` a time, after a ``delay``, or with neither now."""
    params = {"ids": list(ids), "scheduled_at": at, "delay": delay}
    return fetch_rows(connection, "administer/reschedule_jobs", params, RescheduledJob)


def prioritize_jobs(
    connection: Executor, ids: Sequence[JobId], *, priority: int
) -> list[AffectedJob]:
    """Change the priority of unfinished jobs."""
    params = {"ids": list(ids), "priority": priority}
    return fetch_rows(connection, "administer/prioritize_jobs", params, AffectedJob)


def move_jobs(connection: Executor, ids: Sequence[JobId], queue: str) -> None:
    """Put locked jobs in another queue."""
    execute(connection, "administer/move_jobs", {"ids": list(ids), "queue": queue})


def rename_jobs(
    connection: Executor, jobs: Sequence[RenamedJob], *, name: str, version: int, runs_once: bool
) -> None:
    """Give locked jobs another job name."""
    params = {
        "ids": [job.id for job in jobs],
        "payloads": [job.payload for job in jobs],
        "metas": [job.meta for job in jobs],
        "idempotency_keys": [job.idempotency_key for job in jobs],
        "job_name": name,
        "payload_version": version,
        # The new job has max_attempts=1, so the next attempt is the last.
        "runs_once": runs_once,
    }
    execute(connection, "administer/rename_jobs", params)


def expire_leases(
    connection: Executor,
    *,
    worker_id: str,
    unresponsive_after: timedelta,
    interval: timedelta,
    lease: timedelta,
) -> list[JobId]:
    """Expire an unresponsive worker's leases now.

    ``unresponsive_after`` is the time without a heartbeat that makes it so. ``interval`` is the
    time between heartbeats, and ``lease`` is the duration of a lease. Return the ids of its jobs.
    """
    params = {
        "worker_id": worker_id,
        "unresponsive_after": unresponsive_after,
        "interval": interval,
        "lease": lease,
    }
    return fetch_values(connection, "administer/expire_leases", params)


def list_bulk_actions(connection: Executor) -> list[int]:
    """Return the ids of unfinished bulk actions."""
    return fetch_values(connection, "administer/list_bulk_actions", {})


def limit_lock_wait(connection: Executor, *, timeout: str) -> str:
    """Set lock_timeout; return its old value."""
    ((previous, _),) = run(connection, "administer/limit_lock_wait", {"timeout": timeout})
    return str(previous)


def find_unfinished_jobs(
    connection: Executor,
    *,
    after_id: int,
    until_id: int,
    limit: int,
    wait: str | None = None,
    **filters: Unpack[FilterParams],
) -> FoundJobs:
    """Search one page of unfinished jobs."""
    params = {"after_id": after_id, "until_id": until_id, "limit": limit, "wait": wait, **filters}
    return fetch_row(connection, "administer/find_unfinished_jobs", params, FoundJobs)


def count_unfinished_jobs(
    connection: Executor, *, limit: int, samples: int, **filters: Unpack[FilterParams]
) -> CountedJobs:
    """Count the matching unfinished jobs up to ``limit``, and return ``samples`` of their ids."""
    params = {"limit": limit, "samples": samples, **filters}
    return fetch_row(connection, "administer/count_unfinished_jobs", params, CountedJobs)


#: Among the error classes of a filter, this stands for the jobs that have none.
NO_ERROR: Final = "none"


def find_unsuccessful_jobs(
    connection: Executor,
    *,
    after_id: int,
    until_id: int,
    limit: int,
    fingerprint: str | None,
    error_classes: list[str] | None = None,
    own_only: bool = False,
    for_redrive: bool = False,
    **filters: Unpack[FilterParams],
) -> FoundJobs:
    """Search one page of dead or cancelled jobs."""
    page = {"after_id": after_id, "until_id": until_id, "limit": limit}
    classes = error_classes
    if error_classes:
        classes = ["" if name == NO_ERROR else name for name in error_classes]
    params = {
        **page,
        "fingerprint": fingerprint,
        "classes": classes,
        # Whether to leave out the webhooks that failed because of a customer's receiver.
        "own_only": own_only,
        "for_redrive": for_redrive,
        **filters,
    }
    return fetch_row(connection, "administer/find_unsuccessful_jobs", params, FoundJobs)


def find_chosen_jobs(
    connection: Executor, ids: Sequence[int], *, tenants: Collection[int] | None
) -> FoundJobs:
    """Find jobs by id, within the given tenants."""
    params = {"ids": list(ids), "tenants": None if tenants is None else list(tenants)}
    return fetch_row(connection, "administer/find_chosen_jobs", params, FoundJobs)


def read_last_id(connection: Executor) -> JobId:
    """Return the highest job id issued so far."""
    return JobId(fetch_value(connection, "administer/read_last_id", {}))
