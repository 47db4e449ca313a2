"""Statements behind operator actions: cancel, redrive and find jobs, and expire leases."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TypedDict, Unpack

from ..states import EndReason, JobStatus
from .connections.arrays import bigints
from .execute import (
    Executor,
    JobId,
    execute,
    fetch_row,
    fetch_rows,
    fetch_value,
    fetch_values,
    run,
)
from .history import read_lifetimes


@dataclass(frozen=True, slots=True)
class Cause:
    """Why a job is cancelled, and the id of the job or batch that is responsible, if any."""

    end_reason: EndReason = EndReason.CANCELLED
    id: int | None = None


@dataclass(frozen=True, slots=True)
class UsedFiles:
    """The files that jobs up to ``last_id`` refer to. ``last_id`` is None if no jobs remained."""

    names: list[str]
    last_id: JobId | None


@dataclass(frozen=True, slots=True)
class CancelledJob:
    """A job that was cancelled, or a running one whose cancellation was requested.

    Attributes:
        had_ended: it was cancelled before, because of its parents.
    """

    id: JobId
    tenant_id: int
    status: JobStatus
    had_ended: bool = False


@dataclass(frozen=True, slots=True)
class RedrivenJob:
    """A dead or cancelled job.

    Attributes:
        is_redriven: False when its key is taken.
        is_dependent: it was cancelled because of its parents.
    """

    id: JobId
    tenant_id: int
    queue_name: str
    is_redriven: bool
    is_dependent: bool
    has_run: bool


@dataclass(frozen=True, slots=True)
class RedriveCheck:
    """A dead or cancelled job, the key that it needs, and the job that is in its way, if any."""

    id: JobId
    is_erased: bool
    key: str | None
    holder_id: JobId | None
    is_superseded: bool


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
class Ends:
    """The number of redriven jobs with each outcome.

    Attributes:
        failed: jobs that failed another attempt, whether or not they will be retried.
        dead: jobs that finished without success or were deleted.
    """

    completed: int = 0
    failed: int = 0
    dead: int = 0
    unfinished: int = 0


@dataclass(frozen=True, slots=True)
class FoundJobs:
    """One batch of a search: the jobs that match, and where to continue.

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


class Wanted(TypedDict):
    """A filter as statement parameters. None matches any value."""

    status: str | None
    job_name: str | None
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
    """Cancel jobs, with one reason for all or one for each. See sql/administer/cancel_jobs.sql."""
    reasons = reason if isinstance(reason, list) else [reason] * len(ids)
    ordered = [causes[job_id] if causes else Cause() for job_id in ids]
    params = {
        "ids": list(ids),
        "reasons": reasons,
        "end_reasons": [cause.end_reason.value for cause in ordered],
        "cause_ids": [cause.id for cause in ordered],
        "error_class": error_class,
        "unneeded": list(unneeded),
    }
    return fetch_rows(connection, "administer/cancel_jobs", params, CancelledJob)


def keep_cancelled(
    connection: Executor, ids: Sequence[JobId], *, reason: str
) -> list[CancelledJob]:
    """Keep jobs from coming back with their parents. See sql/administer/keep_cancelled.sql."""
    params = {"ids": list(ids), "reason": reason}
    return fetch_rows(connection, "administer/keep_cancelled", params, CancelledJob)


def redrive_jobs(
    connection: Executor, ids: Sequence[JobId], aliases: str = "{}"
) -> list[RedrivenJob]:
    """Make dead and cancelled jobs pending again. See sql/administer/redrive_jobs.sql."""
    params = {"ids": list(ids), "aliases": aliases}
    return fetch_rows(connection, "administer/redrive_jobs", params, RedrivenJob)


def check_redrives(connection: Executor, ids: Sequence[JobId], aliases: str) -> list[RedriveCheck]:
    """Read what would keep jobs from a redrive. See sql/administer/check_redrives.sql."""
    params = {"ids": list(ids), "aliases": aliases}
    return fetch_rows(connection, "administer/check_redrives", params, RedriveCheck)


def find_expiring_jobs(
    connection: Executor, ids: Sequence[JobId], *, at: datetime | str | None
) -> list[JobId]:
    """Return the jobs that expire by a time. See sql/administer/find_expiring_jobs.sql."""
    return fetch_values(connection, "administer/find_expiring_jobs", {"ids": list(ids), "at": at})


def find_taken_keys(
    connection: Executor, jobs: Sequence[RenamedJob], *, name: str, aliases: str
) -> dict[JobId, bool]:
    """Return whether each refused job is superseded. See sql/administer/find_taken_keys.sql."""
    ids, keys = [job.id for job in jobs], [job.idempotency_key for job in jobs]
    params = {"ids": ids, "keys": keys, "job_name": name, "aliases": aliases}
    return dict(run(connection, "administer/find_taken_keys", params))


def reschedule_jobs(
    connection: Executor, ids: Sequence[JobId], *, at: datetime | None, delay: timedelta | None
) -> list[RescheduledJob]:
    """Change when waiting jobs run. See sql/administer/reschedule_jobs.sql."""
    params = {"ids": list(ids), "scheduled_at": at, "delay": delay}
    return fetch_rows(connection, "administer/reschedule_jobs", params, RescheduledJob)


def prioritize_jobs(
    connection: Executor, ids: Sequence[JobId], *, priority: int
) -> list[AffectedJob]:
    """Change the priority of unfinished jobs. See sql/administer/prioritize_jobs.sql."""
    params = {"ids": list(ids), "priority": priority}
    return fetch_rows(connection, "administer/prioritize_jobs", params, AffectedJob)


def move_jobs(connection: Executor, ids: Sequence[JobId], queue: str) -> None:
    """Put locked jobs in another queue. See sql/administer/move_jobs.sql."""
    execute(connection, "administer/move_jobs", {"ids": list(ids), "queue": queue})


def rename_jobs(
    connection: Executor, jobs: Sequence[RenamedJob], *, name: str, version: int, runs_once: bool
) -> None:
    """Give locked jobs another job name. See sql/administer/rename_jobs.sql."""
    params = {
        "ids": [job.id for job in jobs],
        "payloads": [job.payload for job in jobs],
        "metas": [job.meta for job in jobs],
        "idempotency_keys": [job.idempotency_key for job in jobs],
        "job_name": name,
        "payload_version": version,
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
    """Expire an unresponsive worker's leases now. See sql/administer/expire_leases.sql."""
    params = {
        "worker_id": worker_id,
        "unresponsive_after": unresponsive_after,
        "interval": interval,
        "lease": lease,
    }
    return fetch_values(connection, "administer/expire_leases", params)


def purge_jobs(connection: Executor, ids: Sequence[JobId]) -> list[AffectedJob]:
    """Delete jobs that are not running. See sql/administer/purge_jobs.sql."""
    params = {"ids": list(ids), **read_lifetimes(connection, ids)}
    return fetch_rows(connection, "administer/purge_jobs", params, AffectedJob)


def count_redrive_outcomes(connection: Executor, ids: Sequence[int], *, since: datetime) -> Ends:
    """Count the outcomes of redriven jobs. See sql/administer/count_redrive_outcomes.sql."""
    params = {"ids": list(ids), "since": since}
    return fetch_row(connection, "administer/count_redrive_outcomes", params, Ends)


def list_bulk_actions(connection: Executor) -> list[int]:
    """Return the ids of unfinished bulk actions. See sql/administer/list_bulk_actions.sql."""
    return fetch_values(connection, "administer/list_bulk_actions", {})


def limit_lock_wait(connection: Executor, *, timeout: str) -> str:
    """Set lock_timeout; return its old value. See sql/administer/limit_lock_wait.sql."""
    ((previous, _),) = run(connection, "administer/limit_lock_wait", {"timeout": timeout})
    return str(previous)


def find_unfinished_jobs(
    connection: Executor, *, after_id: int, until_id: int, limit: int, **wanted: Unpack[Wanted]
) -> FoundJobs:
    """Search one batch of unfinished jobs. See sql/administer/find_unfinished_jobs.sql."""
    params = {"after_id": after_id, "until_id": until_id, "limit": limit, **wanted}
    return fetch_row(connection, "administer/find_unfinished_jobs", params, FoundJobs)


def count_unfinished_jobs(
    connection: Executor, *, limit: int, samples: int, **wanted: Unpack[Wanted]
) -> CountedJobs:
    """Count the unfinished jobs that match. See sql/administer/count_unfinished_jobs.sql."""
    params = {"limit": limit, "samples": samples, **wanted}
    return fetch_row(connection, "administer/count_unfinished_jobs", params, CountedJobs)


def find_unsuccessful_jobs(
    connection: Executor,
    *,
    after_id: int,
    until_id: int,
    limit: int,
    fingerprint: str | None,
    **wanted: Unpack[Wanted],
) -> FoundJobs:
    """Search a batch of dead or cancelled jobs. See sql/administer/find_unsuccessful_jobs.sql."""
    batch = {"after_id": after_id, "until_id": until_id, "limit": limit}
    params = {**batch, "fingerprint": fingerprint, **wanted}
    return fetch_row(connection, "administer/find_unsuccessful_jobs", params, FoundJobs)


def find_chosen_jobs(
    connection: Executor, ids: Sequence[int], *, tenants: Collection[int] | None
) -> FoundJobs:
    """Find jobs by id, within the given tenants. See sql/administer/find_chosen_jobs.sql."""
    params = {"ids": list(ids), "tenants": None if tenants is None else list(tenants)}
    return fetch_row(connection, "administer/find_chosen_jobs", params, FoundJobs)


def read_last_id(connection: Executor) -> JobId:
    """Return the highest job id issued so far. See sql/administer/read_last_id.sql."""
    return JobId(fetch_value(connection, "administer/read_last_id", {}))


def list_payload_files(connection: Executor, *, after_id: int, limit: int) -> UsedFiles:
    """Find the argument files of a batch of jobs. See sql/administer/list_payload_files.sql."""
    params = {"after_id": after_id, "limit": limit}
    return fetch_row(connection, "administer/list_payload_files", params, UsedFiles)


def erase_jobs(connection: Executor, ids: Sequence[JobId]) -> int:
    """Remove potentially personal data from finished jobs. See sql/administer/erase_jobs.sql."""
    return int(fetch_value(connection, "administer/erase_jobs", {"ids": bigints(ids)}))


def erase_attempts(connection: Executor, ids: Sequence[JobId]) -> int:
    """Remove the errors of jobs' attempts. See sql/administer/erase_attempts.sql."""
    return int(fetch_value(connection, "administer/erase_attempts", {"ids": bigints(ids)}))


def erase_text(connection: Executor, text: str) -> int:
    """Remove a string from records outside of jobs. See sql/administer/erase_text.sql."""
    return int(fetch_value(connection, "administer/erase_text", {"text": text}))
