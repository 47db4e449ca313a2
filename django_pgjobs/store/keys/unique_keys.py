"""Statements that enforce unique keys. Those that replace a job are in ``replacement``.

Jobs with the same tenant, job name and key are duplicates. A key is stored in up to three places:

- In the unique index of ``jobs_active``, until the job finishes. That job *holds* the key.
- In ``job_keys``, if the job keeps it for a period (``unique_for``), even after it has finished.
- In ``job_places``, if several unfinished jobs may *share* the key, as debounced jobs do. It is
  stored there as a hash, which ``key_gate`` computes. In this module, "gate" means only that hash.

``job_keys`` has two more kinds of rows, both named after that hash: the *record* of the latest job
with a key (``keep_latest``), and *markers* (``probe_sharers``).

Three statements take a key away from an unfinished job: ``release_keys`` if it has expired,
``give_up_keys`` if it is about to be cancelled, and ``yield_key`` in restarts.py if it is running.

Many statements take a list of jobs, and identify each in their result by its ``position`` in that
list, from 1.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any

from ...conf import LONGEST_DURATION, get_settings
from ..connections.placeholders import bigints
from ..enqueue import KeyPolicy, NewJob, key_gate
from ..execute import Executor, JobId, execute, fetch_rows, fetch_values, run


@dataclass(frozen=True, slots=True)
class KeyHolder:
    """The job that holds the key at ``position`` (from 1) of a call.

    Attributes:
        job_id: None if the key was free, and the caller now holds it.
        taken_at: when that job was enqueued. None unless it has finished.
        is_child: it is unfinished and a workflow has enqueued it, so it may be cancelled with that
            workflow.
        may_be_outgoing: it is being cancelled, or is waiting for other jobs. It may then
            never do the work of a new enqueue.
    """

    position: int
    job_id: JobId | None
    taken_at: datetime | None
    is_child: bool
    may_be_outgoing: bool


@dataclass(frozen=True, slots=True)
class Duplicate:
    """An unfinished job with the key at ``position`` (from 1) of a call.

    Attributes:
        state: one of the values below.
        holds_key: it has the key in the unique index.
        is_latest: it is the job of the last replace.
        is_superseded: an earlier replace has made its latest attempt its last.
        awaits_parents: it is blocked until its parents finish.

    ``find_duplicates`` returns these states:

    - "waiting": it hasn't started.
    - "claimed": it was claimed a moment ago, and may or may not start.
    - "running": its handler is running.
    - "started": it is between two attempts.
    - "expired": it will never start.
    - "successor": it runs unless a job with its key that was being cancelled completes after all.

    producer/keys/duplicate_search.py adds two:

    - "finished": it has run, and has finished during the enqueue.
    - "following": it depends on a duplicate that has started, so it can't take that one's place.
    """

    position: int
    id: JobId
    state: str
    holds_key: bool = False
    is_latest: bool = False
    is_superseded: bool = False
    awaits_parents: bool = False


@dataclass(frozen=True, slots=True)
class OutdatedDebouncedJob:
    """The id of a waiting debounced job, and the values of the latest job with its key."""

    id: JobId
    job_name: str
    tenant_id: int
    payload: str = field(repr=False)
    payload_version: int
    meta: str | None = field(repr=False)
    group_key: str | None


@dataclass(frozen=True, slots=True)
class StoredOptions:
    """The options of an unfinished job that a producer may read."""

    id: JobId
    queue: str
    priority: int
    created_at: datetime
    started_at: datetime | None
    scheduled_at: datetime
    expires_at: datetime | None
    meta: str | None = field(repr=False)


@dataclass(frozen=True, slots=True)
class SelfEnqueuingJob:
    """A job whose handler enqueues another job with the same key.

    Attributes:
        is_cancelled: its cancellation was requested, or it was force stopped.
        enqueued_for: when it was first due, in seconds since 1970, if that is still known.
    """

    id: JobId
    is_cancelled: bool
    enqueued_for: float | None


def read_options(connection: Executor, ids: Iterable[JobId]) -> list[StoredOptions]:
    """Return the options of unfinished jobs."""
    return fetch_rows(connection, "keys/read_options", {"ids": bigints(ids)}, StoredOptions)


def share_keys(
    connection: Executor,
    jobs: Mapping[JobId, NewJob],
    former_gates: Sequence[Mapping[str, str]] = (),
) -> None:
    """Record the keys of jobs that don't hold them in the unique index.

    ``former_gates`` has an entry for each job. For a debounced job, that maps each of its former
    names to the hash of its key under that name.
    """
    params = {
        "ids": bigints(jobs),
        "key_gates": [key_gate(job) for job in jobs.values()],
        "keys": [None if job.is_debounced else job.shared_key for job in jobs.values()],
        "formers": [json.dumps(gates) if gates else None for gates in former_gates],
    }
    execute(connection, "keys/share_keys", params)


def list_marker_slots(connection: Executor) -> list[int]:
    """Return the slots to pass to ``probe_sharers``. There are none at READ COMMITTED."""
    return fetch_values(connection, "keys/list_marker_slots", {})


def probe_sharers(connection: Executor, jobs: Sequence[NewJob], slots: Sequence[int]) -> None:
    """Raise a serialization failure if one of these keys was shared after this snapshot.

    At REPEATABLE READ, a transaction can't see that a key was shared after its snapshot. So
    ``share_keys`` may write a *marker* row, on which this statement's insert fails. Concurrent
    writers number their markers with different ``slots``, so that they don't wait for each other.
    The caller rolls the insert back.
    """
    jobs_keyed_by_gate = [replace(job, idempotency_key=key_gate(job)) for job in jobs]
    params = _key_params(jobs_keyed_by_gate) | {"slots": list(slots)}
    execute(connection, "keys/probe_sharers", params)


def find_sharers(connection: Executor, jobs: Sequence[NewJob]) -> dict[int, JobId | None]:
    """Find the duplicates that the unique index would not show, because their keys are shared.

    Map the position of each job that has one to the id that its enqueue should return. That is
    None if the two jobs wait for different parents, or if the unique index has to decide.
    """
    # A job with parents has two keys: the plain one that it shares, and one for the unique index,
    # which includes its parents.
    parent_keys = [job.idempotency_key if job.shared_key else None for job in jobs]
    params = {**_key_and_gate_params(jobs), "parent_keys": parent_keys}
    return dict(run(connection, "keys/find_sharers", params))


def find_holders(connection: Executor, jobs: Sequence[NewJob]) -> dict[int, JobId | None]:
    """Map each job's position to the existing job that its enqueue would return, or to None."""
    # "Throttled" means that ``unique_for`` applies, so that a finished job counts too.
    params = _indexed_key_params(jobs) | {"are_throttled": [bool(job.key_policy) for job in jobs]}
    return dict(run(connection, "keys/find_holders", params))


def find_expired(connection: Executor, jobs: Sequence[NewJob]) -> list[JobId]:
    """Return the expired jobs that have these keys."""
    return fetch_values(connection, "keys/find_expired", _indexed_key_params(jobs))


def release_keys(connection: Executor, ids: Iterable[JobId]) -> list[JobId]:
    """Take expired jobs' keys out of the unique index. Return the ids, except for locked jobs."""
    return fetch_values(connection, "keys/release_keys", {"ids": bigints(ids)})


def give_up_keys(connection: Executor, ids: Iterable[JobId]) -> None:
    """Free the held and shared keys of jobs that are about to be cancelled.

    The caller has locked the jobs. A redrive restores their keys.
    """
    execute(connection, "keys/give_up_keys", {"ids": bigints(ids)})


def find_duplicates(
    connection: Executor,
    jobs: Sequence[NewJob],
    *,
    starts_within: timedelta,
    own_id: int | None,
) -> list[Duplicate]:
    """Return the unfinished jobs with the keys of ``jobs``.

    Args:
        starts_within: a job that was claimed less than this long ago has the state "claimed". A
            worker starts or requeues it within that time.
        own_id: the job whose handler is enqueueing, if any, which is known to be running.
    """
    params = {**_key_and_gate_params(jobs), "starts_within": starts_within, "own_id": own_id}
    return fetch_rows(connection, "keys/find_duplicates", params, Duplicate)


def match_keys(connection: Executor, jobs: Sequence[NewJob], ids: list[int]) -> dict[int, JobId]:
    """Map the position of each job to the one among ``ids`` that has the same key, if any.

    The jobs in ``ids`` are running, or have just finished.
    """
    params = {**_key_and_gate_params(jobs), "ids": bigints(ids)}
    del params["job_names"]
    return dict(run(connection, "keys/match_keys", params))


def read_own_jobs(connection: Executor, ids: Iterable[JobId]) -> dict[JobId, SelfEnqueuingJob]:
    """Return the jobs whose handler is enqueueing their own keys, by id."""
    rows = fetch_rows(connection, "keys/read_own_jobs", {"ids": bigints(ids)}, SelfEnqueuingJob)
    return {row.id: row for row in rows}


def lock_debounced(connection: Executor, jobs: Sequence[NewJob]) -> dict[int, JobId]:
    """Lock a job that hasn't started for each key, without waiting; return the ids by position."""
    return dict(run(connection, "keys/lock_debounced", _key_and_gate_params(jobs)))


def lock_outdated(connection: Executor, ids: Iterable[JobId]) -> list[OutdatedDebouncedJob]:
    """Lock the waiting debounced jobs whose key has a job that was committed later.

    Overlapping transactions each insert a job. If a limit or a group delays the earlier one, it
    would run last, with old arguments. So the caller gives it those of the latest job.
    """
    return fetch_rows(
        connection, "keys/lock_outdated", {"ids": bigints(ids)}, OutdatedDebouncedJob
    )


def find_next_runs(connection: Executor, ids: Iterable[JobId]) -> dict[JobId, JobId]:
    """Map the id of each next run of these jobs to the id of the job that has enqueued it.

    A job's *next run* is a job with the same key that its own handler has enqueued.
    """
    return dict(run(connection, "keys/find_next_runs", {"ids": bigints(ids)}))


def unlink_next_runs(connection: Executor, ids: Iterable[JobId]) -> None:
    """Keep these next runs from being cancelled with the jobs that have enqueued them."""
    execute(connection, "keys/unlink_next_runs", {"ids": bigints(ids)})


def take_keys(
    connection: Executor,
    jobs: Sequence[NewJob],
    *,
    released: Sequence[JobId],
) -> list[KeyHolder]:
    """Take each free key for its ``unique_for`` period, and return a row for each key.

    The keys of the jobs in ``released`` count as free, even if their periods are not over. A key
    has no row if another session has taken it meanwhile. The caller then tries again.
    """
    params = {**_key_params(jobs), "periods": _periods(jobs), "released": bigints(released)}
    return fetch_rows(connection, "keys/take_keys", params, KeyHolder)


def keep_keys(
    connection: Executor,
    jobs: Sequence[NewJob],
    ids: Sequence[JobId],
    *,
    gates: list[str] | None = None,
    ends_at: list[datetime | None] | None = None,
) -> None:
    """Record in ``job_keys`` that the jobs ``ids`` hold the keys of ``jobs``, for their periods.

    With ``gates``, the rows are stored under those names instead of under the keys. A period ends
    early at its time in ``ends_at``, unless that would take away more than half of it.
    """
    params = {**_key_params(jobs), "job_ids": bigints(ids), "periods": _periods(jobs)}
    execute(connection, "keys/keep_keys", params | {"key_gates": gates, "ends_at": ends_at})


def keep_latest(
    connection: Executor,
    jobs: Sequence[NewJob],
    ids: Sequence[JobId],
    peers: Mapping[JobId, Sequence[JobId]] | None = None,
) -> None:
    """Record that these jobs supersede all others with their keys, except for their ``peers``.

    The peers of a job are those that got the same arguments. The rows go into ``job_keys``, under
    names that begin with the key's hash:

    - Without peers, one row named "HASH" has the job's id.
    - With peers, that row is named "HASH all", and a row "HASH ID" exempts each peer.
    """
    # Keep the record for as long as a superseded job could be redriven.
    policy = KeyPolicy(period=redrive_period())
    # The rows of ``job_keys`` to write: each has a name, a new job, and the id that it records.
    records: dict[str, tuple[NewJob, JobId]] = {}
    for job, job_id in zip(jobs, ids, strict=True):
        kept_job = replace(job, key_policy=policy)
        gate = key_gate(job)
        peer_ids = peers[job_id] if peers else ()
        name = f"{gate} all" if peer_ids else gate
        records[name] = (kept_job, job_id)
        for peer_id in peer_ids:
            records[f"{gate} {peer_id}"] = (kept_job, peer_id)
    if records:
        kept_jobs, kept_ids = zip(*records.values(), strict=True)
        keep_keys(connection, kept_jobs, kept_ids, gates=list(records))


def keep_debounced(connection: Executor, ids: Iterable[JobId]) -> None:
    """Like ``keep_latest``, for debounced jobs that are starting."""
    execute(connection, "keys/keep_debounced", {"ids": bigints(ids), "period": redrive_period()})


def find_successes(connection: Executor, ids: Sequence[JobId], *, since: datetime) -> list[JobId]:
    """Return those of the jobs that have succeeded. None of them finished before ``since``."""
    params = {"ids": bigints(ids), "since": since}
    return fetch_values(connection, "keys/find_successes", params)


def find_dead_by_key(
    connection: Executor, tenant_id: int, job_names: Sequence[str], key: str | None
) -> JobId | None:
    """Return the latest finished job with a key, if that is dead."""
    params = {"tenant_id": tenant_id, "job_names": list(job_names), "idempotency_key": key}
    return next(iter(fetch_values(connection, "keys/find_dead_by_key", params)), None)


def find_by_key(connection: Executor, job: NewJob) -> JobId | None:
    """Return the id of the job with this one's key, if any."""
    params = {name: getattr(job, name) for name in ("tenant_id", "job_name", "idempotency_key")}
    (job_id,) = fetch_values(connection, "keys/find_by_key", params | {"key_gate": key_gate(job)})
    return None if job_id is None else JobId(job_id)


def prune_keys(connection: Executor, *, limit: int) -> int:
    """Delete keys whose period is over, and return how many."""
    return len(fetch_values(connection, "keys/prune_keys", {"limit": limit}))


def redrive_period() -> timedelta:
    """Return how long a job can be redriven after it has finished."""
    # The history is deleted in whole days.
    return (get_settings().history_retention or LONGEST_DURATION) + timedelta(days=2)


def key_policies(jobs: Sequence[NewJob]) -> list[KeyPolicy]:
    """Return the policies of jobs that all have one."""
    return [job.key_policy for job in jobs if job.key_policy]


def _periods(jobs: Sequence[NewJob]) -> list[timedelta]:
    return [policy.period for policy in key_policies(jobs)]


def _key_and_gate_params(jobs: Sequence[NewJob]) -> dict[str, Any]:
    return {**_key_params(jobs), "key_gates": [key_gate(job) for job in jobs]}


def _indexed_key_params(jobs: Sequence[NewJob]) -> dict[str, Any]:
    """Like ``_key_params``, but with each job's key for the unique index, never its shared one."""
    return {**_key_params(jobs), "idempotency_keys": [job.idempotency_key for job in jobs]}


def _key_params(jobs: Sequence[NewJob]) -> dict[str, Any]:
    """Return each job's tenant, name and key. That is its shared key, if it has one."""
    return {
        "tenant_ids": bigints(job.tenant_id for job in jobs),
        "job_names": [job.job_name for job in jobs],
        "idempotency_keys": [job.shared_key or job.idempotency_key for job in jobs],
    }
