"""Lock ordering: take the keys of many jobs in one order, so that concurrent calls can't deadlock.

A call may wait for a key only while it holds no higher one. A single INSERT in key order follows
that rule. If the call then has to revisit a lower key, because its holder has just finished or is
locked, it releases everything and handles each half of its keys separately. A call with a single
key may wait and retry freely.

A write that can't follow the order gives way: it fails instead of waiting. Its caller releases its
locks, waits for that key alone, and tries again. That works only within one savepoint: once it is
released, a session that waits for its rows waits for the whole transaction, despite any rollback.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Final

from django.db import OperationalError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.errors import LockNotAvailable

from ...exceptions import EnqueueError
from ...store.administer import limit_lock_wait
from ...store.enqueue import NewJob, reserve_ids
from ...store.execute import JobId, open_transaction
from ..handles.enqueued import EnqueuedJob

#: The most jobs in one INSERT, which bounds the statement's size.
INSERT_AT_MOST: Final = 10_000

#: Attempts at a single key. Each fails only if another transaction changed its holder meanwhile.
_TRIES: Final = 100


class ContendedKeyError(Exception):
    """An attempt can't continue without revisiting a key."""


#: Writes jobs and returns one handle for each, or raises ``ContendedKeyError``.
Attempt = Callable[[BaseDatabaseWrapper, Sequence[NewJob]], list[EnqueuedJob]]


def in_key_order(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], attempt: Attempt
) -> list[EnqueuedJob]:
    """Write jobs in as few attempts as possible, in the open transaction.

    Raises:
        EnqueueError: a key is taken, but its holder was never found.
    """
    if not any(job.idempotency_key for job in jobs):
        return attempt(connection, jobs) if jobs else []
    if (written := _try(connection, jobs, attempt)) is not None:
        return written
    # Ids and due times keep the caller's order, because they decide what is claimed first.
    reserved = reserve_ids(connection, count=len(jobs))
    pinned = [_pin(*pair, reserved.now) for pair in zip(jobs, reserved.ids, strict=True)]
    order = sorted(range(len(jobs)), key=lambda index: _sort_key(jobs[index]))
    written = _in_halves(connection, [pinned[index] for index in order], attempt)
    return [one for _, one in sorted(zip(order, written, strict=True), key=lambda pair: pair[0])]


@contextmanager
def giving_way(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Raise ``ContendedKeyError`` instead of waiting for a lock. An insert has no NOWAIT."""
    previous = limit_lock_wait(connection, timeout="10ms")
    try:
        yield
    except OperationalError as error:
        # The caller's rollback restores the timeout.
        if isinstance(error.__cause__, LockNotAvailable):
            raise ContendedKeyError from error
        raise
    limit_lock_wait(connection, timeout=previous)


def await_keys(
    connection: BaseDatabaseWrapper, write: Callable[..., object], jobs: Sequence[NewJob]
) -> None:
    """Wait for open transactions that are changing these keys, without keeping a lock."""
    if jobs:
        with transaction.atomic(using=connection.alias):
            write(connection, jobs)
            transaction.set_rollback(True, using=connection.alias)


def _in_halves(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], attempt: Attempt
) -> list[EnqueuedJob]:
    middle = len(jobs) // 2
    return [
        one
        for half in (jobs[:middle], jobs[middle:])
        for one in _try(connection, half, attempt) or _in_halves(connection, half, attempt)
    ]


def _try(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], attempt: Attempt
) -> list[EnqueuedJob] | None:
    """Return the handles, or None if the jobs have to be split. One job is never split."""
    if len(jobs) > INSERT_AT_MOST:
        return None
    is_single = len(jobs) == 1
    # A single plain insert that fails has taken nothing.
    needs_savepoint = not is_single or jobs[0].key_policy is not None
    for _ in range(_TRIES):
        try:
            with open_transaction(connection) if needs_savepoint else nullcontext():
                return attempt(connection, jobs)
        except ContendedKeyError:
            if not is_single:
                return None
    (job,) = jobs
    raise EnqueueError(
        f"The idempotency key {job.idempotency_key!r} of {job.job_name} is taken, but the job "
        "that holds it could not be found. Either jobs with this key start and finish very "
        "quickly, or a row-level security policy hides them."
    )


def _sort_key(job: NewJob) -> tuple[int, str, bool, str]:
    """Return the statements' sort key. Code points sort the same way as UTF-8 bytes."""
    key = job.idempotency_key
    return (job.tenant_id, job.job_name, key is None, key or "")


def _pin(job: NewJob, job_id: JobId, now: datetime) -> NewJob:
    due = job.scheduled_at or now + (job.delay or timedelta(0))
    return replace(job, id=job_id, scheduled_at=due)
