"""Lock ordering: take the keys of many jobs in one order, so that enqueues can't deadlock.

Inserting a job's unique key waits for any open transaction that has written the same key, so a key
acts like a lock. If one enqueue took the keys A and B, and another B and A, they could deadlock.
The rule is therefore that an enqueue may wait for a key only while it holds no higher one.

A single INSERT in key order follows that rule, and is usually all that it takes. But sometimes the
enqueue has to come back to a key, because the existing job with that key, its *holder*, has just
finished or is locked. It then raises ``ContendedKeyError``. ``in_key_order`` rolls back to a
savepoint, which releases all its keys, and handles each half of the jobs separately. An enqueue
with a single key may wait and retry freely.

A write that can't keep the order runs under ``without_waiting``, which raises the same error
instead of waiting for a lock. The enqueue then waits for that key alone, and tries again.

A rollback frees the waiting sessions only if the savepoint that wrote the rows is still open. Once
that is released, they wait for the whole transaction, even if an outer savepoint is rolled back.

A *request* is one job of an enqueue. To *resolve* it is to set the job that it returns.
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
from ...store.enqueue import NewJob, reserve_ids
from ...store.execute import JobId, open_transaction
from ...store.operations.administer import limit_lock_wait
from ..enqueue_requests import EnqueueRequest, clear_results

#: The most jobs in one INSERT, which bounds the statement's size.
MAX_JOBS_PER_INSERT: Final = 10_000

#: Tries for a single key. Each fails only if another transaction changed its holder meanwhile.
_TRIES: Final = 100


class ContendedKeyError(Exception):
    """A write can't continue without revisiting a key."""


#: Resolves every request, or raises ``ContendedKeyError``.
Writer = Callable[[BaseDatabaseWrapper, Sequence[EnqueueRequest]], None]


def in_key_order(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], write: Writer
) -> None:
    """Resolve requests with as few calls of ``write`` as possible, in the open transaction.

    Raises:
        EnqueueError: a key is taken, but its holder was never found.
    """
    if not requests:
        return
    if not any(request.job.idempotency_key for request in requests):
        write(connection, requests)
        return
    if _try_write(connection, requests, write):
        return
    # The jobs will now be written in key order. Assign their ids and due times first, in the
    # caller's order, because those decide what is claimed first.
    reserved = reserve_ids(connection, count=len(requests))
    for request, job_id in zip(requests, reserved.ids, strict=True):
        request.job = _with_id_and_due_time(request.job, job_id, reserved.now)
    _write_in_halves(connection, sorted(requests, key=_sort_key), write)


@contextmanager
def without_waiting(connection: BaseDatabaseWrapper) -> Iterator[None]:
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


def wait_for_keys(
    connection: BaseDatabaseWrapper, write: Callable[..., object], jobs: Sequence[NewJob]
) -> None:
    """Wait for open transactions that are changing these keys, without keeping a lock.

    ``write`` is a statement that conflicts with theirs. It is run, and then rolled back.
    """
    if jobs:
        with transaction.atomic(using=connection.alias):
            write(connection, jobs)
            transaction.set_rollback(True, using=connection.alias)


def _write_in_halves(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], write: Writer
) -> None:
    """Write each half of the sorted requests, and halve again any half that can't be written."""
    middle = len(requests) // 2
    for half in (requests[:middle], requests[middle:]):
        if not _try_write(connection, half, write):
            _write_in_halves(connection, half, write)


def _try_write(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], write: Writer
) -> bool:
    """Try to resolve the requests together. Return False if the caller has to split them.

    A single request can't be split, so it is retried instead.
    """
    if len(requests) > MAX_JOBS_PER_INSERT:
        return False
    is_single = len(requests) == 1
    # A single insert without a key policy holds no key after it fails, so it needs no rollback.
    needs_savepoint = not is_single or requests[0].job.key_policy is not None
    for _ in range(_TRIES):
        try:
            with open_transaction(connection) if needs_savepoint else nullcontext():
                write(connection, requests)
                return True
        except ContendedKeyError:
            # The results may name rows that have just been rolled back.
            clear_results(requests)
            if not is_single:
                return False
    job = requests[0].job
    raise EnqueueError(
        f"The idempotency key {job.idempotency_key!r} of {job.job_name} is taken, but the job "
        "that holds it could not be found. Either jobs with this key start and finish very "
        "quickly, or a row-level security policy hides them."
    )


def _sort_key(request: EnqueueRequest) -> tuple[int, str, bool, str]:
    """Return a sort key for the order in which the SQL statements take keys.

    Python compares code points, which gives the same order as comparing UTF-8 bytes.
    """
    job = request.job
    key = job.idempotency_key
    # Jobs without a key come after the others with their name.
    return (job.tenant_id, job.job_name, key is None, key or "")


def _with_id_and_due_time(job: NewJob, job_id: JobId, now: datetime) -> NewJob:
    due = job.scheduled_at or now + (job.delay or timedelta(0))
    return replace(job, id=job_id, scheduled_at=due)
