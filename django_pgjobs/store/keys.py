"""Keys of unique jobs that do not end with their jobs: throttle, debounce, replace."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from .arrays import bigints
from .enqueue import KeyPolicy, NewJob
from .execute import Executor, JobId, execute, fetch_rows, fetch_values


@dataclass(frozen=True, slots=True)
class KeyHolder:
    """Holder of the key at ``position`` (from 1) of a call: the caller, where there is no job.

    Attributes:
        taken_at: when that job was enqueued.
        is_finished: it has finished, and its period is not over.
    """

    position: int
    job_id: JobId | None
    taken_at: datetime | None
    is_finished: bool | None


@dataclass(frozen=True, slots=True)
class Replaced:
    """Result of a replacement, at ``position`` (from 1) of a call.

    Attributes:
        is_alone: nobody else is enqueueing a job with this key.
        job_id: that was changed; None if none has waited.
        queue_name: where it is pending.
        held_by: the line that it has left.
    """

    position: int
    is_alone: bool
    job_id: JobId | None
    queue_name: str | None
    held_by: str | None


def replace_jobs(connection: Executor, jobs: Sequence[NewJob]) -> list[Replaced]:
    """Give new arguments to jobs that have not begun. See sql/keys/replace_jobs.sql."""
    params = {
        **_keys(jobs),
        "payloads": [job.payload for job in jobs],
        "payload_versions": [job.payload_version for job in jobs],
        "scheduled_at": [job.scheduled_at for job in jobs],
        "delays": [job.delay for job in jobs],
        "expires_at": [job.expires_at for job in jobs],
        "expires_in": [job.expires_in for job in jobs],
        "group_keys": [job.group_key for job in jobs],
        "postpones": [policy.postpones for policy in _policies(jobs)],
        "at_most": [policy.at_most for policy in _policies(jobs)],
    }
    return fetch_rows(connection, "keys/replace_jobs", params, Replaced)


def take_keys(
    connection: Executor,
    jobs: Sequence[NewJob],
    *,
    released: Sequence[JobId],
) -> list[KeyHolder]:
    """Take keys for a period, as far as they are free. See sql/keys/take_keys.sql."""
    params = {**_keys(jobs), "periods": _periods(jobs), "released": bigints(released)}
    return fetch_rows(connection, "keys/take_keys", params, KeyHolder)


def keep_keys(
    connection: Executor,
    jobs: Sequence[NewJob],
    ids: Sequence[JobId],
) -> None:
    """Write down which jobs hold some keys. See sql/keys/keep_keys.sql."""
    params = {**_keys(jobs), "job_ids": bigints(ids), "periods": _periods(jobs)}
    execute(connection, "keys/keep_keys", params)


def find_successes(connection: Executor, ids: Sequence[JobId], *, since: datetime) -> list[JobId]:
    """Return the finished jobs that have succeeded. See sql/keys/find_successes.sql."""
    params = {"ids": bigints(ids), "since": since}
    return fetch_values(connection, "keys/find_successes", params)


def prune_keys(connection: Executor, *, limit: int) -> int:
    """Forget keys whose period is over. See sql/keys/prune_keys.sql."""
    return len(fetch_values(connection, "keys/prune_keys", {"limit": limit}))


def _policies(jobs: Sequence[NewJob]) -> list[KeyPolicy]:
    """Return the policies of jobs that all have one."""
    return [job.key_policy for job in jobs if job.key_policy]


def _periods(jobs: Sequence[NewJob]) -> list[timedelta]:
    return [policy.period for policy in _policies(jobs)]


def _keys(jobs: Sequence[NewJob]) -> dict[str, Any]:
    return {
        "tenant_ids": bigints(job.tenant_id for job in jobs),
        "job_names": [job.job_name for job in jobs],
        "idempotency_keys": [job.idempotency_key for job in jobs],
    }
