"""Wakeups: NOTIFY an idle worker of a new job.

Notifications only cut latency: a worker that misses one finds the job at its next poll. NOTIFY
serializes the commits of the whole database, so a producer notifies only idle workers, only as
many as there is work for, and for single jobs only once per transaction.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from datetime import timedelta
from time import monotonic
from typing import Any, Final
from weakref import WeakKeyDictionary

from django.db.backends.base.base import BaseDatabaseWrapper

from ..conf import get_settings
from ..store.enqueue import NewJob, wake_workers

#: Lifetime of a cache entry, in seconds. A worker polls for longer than this after it was marked
#: idle (worker/claim/idleness.py), so that it finds what was enqueued meanwhile.
AWAKE_CACHE_TTL: Final = 0.25

#: The most cache entries. There are few queues, unless their names are generated.
_QUEUES_AT_MOST: Final = 10_000


class AwakeWorkers:
    """Cache of the queues that had no idle worker a moment ago.

    Threads share it without a lock, which a fork could copy while it is held. A race costs at
    most an entry.
    """

    def __init__(self) -> None:
        self._until: dict[tuple[str, str], float] = {}

    def are_awake(self, alias: str, queue: str) -> bool:
        """Return whether the queue is in the cache."""
        # Ignore an entry that expires too far ahead. freezegun moves the monotonic clock, and can
        # leave entries that would last for decades.
        return 0 < self._until.get((alias, queue), 0.0) - monotonic() <= 2 * AWAKE_CACHE_TTL

    def note(self, alias: str, queue: str, *, since: float) -> None:
        """Add a queue whose workers were all busy at ``since``, on the monotonic clock."""
        if len(self._until) > _QUEUES_AT_MOST:
            self._until.clear()
        self._until[alias, queue] = since + AWAKE_CACHE_TTL

    def forget(self) -> None:
        """Empty the cache."""
        self._until.clear()


awake = AwakeWorkers()

#: For each connection: the list of commit hooks that identifies its open transaction, and the
#: queues whose workers that transaction will notify.
_notified: WeakKeyDictionary[BaseDatabaseWrapper, tuple[list[Any], set[str]]] = WeakKeyDictionary()


def should_wake_for(connection: BaseDatabaseWrapper, job: NewJob) -> bool:
    """Return whether an idle worker may have to be notified of ``job``."""
    settings = get_settings()
    return (
        settings.listen
        and is_due_before_poll(job, settings.poll_interval)
        and not awake.are_awake(connection.alias, job.queue)
        and job.queue not in _notified_queues(connection)
    )


def note_woken(
    connection: BaseDatabaseWrapper, queue: str, *, notified: int, asked_at: float
) -> None:
    """Remember the result of a check for idle workers, so that the next enqueues can skip it.

    ``asked_at`` is when the statement was sent: if it waited for a lock, its result is that old.
    """
    if notified:
        _notified_queues(connection).add(queue)
    else:
        awake.note(connection.alias, queue, since=asked_at)


def wake_workers_for(connection: BaseDatabaseWrapper, jobs: Iterable[NewJob]) -> None:
    """Notify idle workers of many jobs that were just written in the same transaction."""
    settings = get_settings()
    if settings.listen:
        interval = settings.poll_interval
        wake_queues(
            connection, Counter(job.queue for job in jobs if is_due_before_poll(job, interval))
        )


def wake_queues(connection: BaseDatabaseWrapper, job_counts: Mapping[str, int]) -> None:
    """Notify enough idle workers for each queue's number of jobs, when the transaction commits."""
    settings = get_settings()
    if not settings.listen:
        return
    for queue, count in job_counts.items():
        if awake.are_awake(connection.alias, queue):
            continue
        asked_at = monotonic()
        workers = -(-count // settings.concurrency)  # rounded up
        notified = wake_workers(connection, queue=queue, count=workers)
        note_woken(connection, queue, notified=notified, asked_at=asked_at)


def is_due_before_poll(job: NewJob, poll_interval: timedelta) -> bool:
    """Return whether the job is due before an idle worker would poll.

    A job with a short delay wakes a worker too, so that it doesn't sleep past the due time.
    """
    if job.scheduled_at is not None:
        # Only the worker can compare this with the server's clock.
        return True
    return job.delay is None or job.delay <= poll_interval


def _notified_queues(connection: BaseDatabaseWrapper) -> set[str]:
    """Return the mutable set of queues whose workers the open transaction will notify.

    Rolling back to a savepoint discards the NOTIFYs sent after it. Django then starts a new list
    of commit hooks, as it does after each transaction, so the same list means nothing was undone.
    """
    if not (connection.in_atomic_block and connection.commit_on_exit):
        # No transaction, or one that Django doesn't manage.
        return set()
    hooks = connection.run_on_commit
    entry = _notified.get(connection)
    # Start a new set if the entry's list of hooks is that of an earlier transaction or savepoint.
    if entry is None or entry[0] is not hooks:
        entry = (hooks, set())
        _notified[connection] = entry
    _hooks, queues = entry
    return queues
