"""Wake-ups: NOTIFY an idle worker of a job that was enqueued, if there is one.

Polling is the truth: a worker that is not notified finds the job at its next poll. NOTIFY makes
the commits of the whole database wait for one another. So a producer notifies idle workers only,
no more than there is work for, and of single jobs only once in a transaction.
"""

from __future__ import annotations

import threading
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
BELIEVED_FOR: Final = 0.25

#: Most cache entries; queues are few, unless their names are made up.
_QUEUES_AT_MOST: Final = 10_000


class AwakeWorkers:
    """Cache of the queues that had no idle worker a moment ago. Thread-safe."""

    def __init__(self) -> None:
        self._until: dict[tuple[str, str], float] = {}
        self._lock = threading.Lock()

    def are_awake(self, alias: str, queue: str) -> bool:
        """Return whether the queue is in the cache."""
        return monotonic() < self._until.get((alias, queue), 0.0)

    def note(self, alias: str, queue: str, *, since: float) -> None:
        """Add a queue whose workers were all busy at ``since``, on the monotonic clock."""
        with self._lock:
            if len(self._until) > _QUEUES_AT_MOST:
                self._until.clear()
            self._until[alias, queue] = since + BELIEVED_FOR

    def forget(self) -> None:
        """Empty the cache."""
        self._until.clear()


awake = AwakeWorkers()

#: The queues whose workers an open transaction will notify, and its list of commit hooks.
_notified: WeakKeyDictionary[BaseDatabaseWrapper, tuple[list[Any], set[str]]] = WeakKeyDictionary()


def should_wake_for(connection: BaseDatabaseWrapper, job: NewJob) -> bool:
    """Return whether an idle worker may have to be notified of ``job``."""
    settings = get_settings()
    return (
        settings.listen
        and is_soon(job, settings.poll_interval)
        and not awake.are_awake(connection.alias, job.queue)
        and job.queue not in _notified_queues(connection)
    )


def note_woken(
    connection: BaseDatabaseWrapper, queue: str, *, notified: int, asked_at: float
) -> None:
    """Remember the outcome of a look for idle workers, to save the next enqueues theirs.

    Args:
        connection: on which the queue's workers were looked for.
        queue: of the job.
        notified: how many idle workers there were to notify.
        asked_at: when the statement was sent. One that waited for a lock knows only who was idle
            before.
    """
    if notified:
        _notified_queues(connection).add(queue)
    else:
        awake.note(connection.alias, queue, since=asked_at)


def wake_for(connection: BaseDatabaseWrapper, jobs: Iterable[NewJob]) -> None:
    """Notify idle workers of many jobs that were just written in the same transaction."""
    settings = get_settings()
    if settings.listen:
        interval = settings.poll_interval
        wake_queues(connection, Counter(job.queue for job in jobs if is_soon(job, interval)))


def wake_queues(connection: BaseDatabaseWrapper, wanted: Mapping[str, int]) -> None:
    """Notify idle workers of so many jobs of each queue, when the transaction commits."""
    settings = get_settings()
    if not settings.listen:
        return
    for queue, count in wanted.items():
        if awake.are_awake(connection.alias, queue):
            continue
        asked_at = monotonic()
        workers = -(-count // settings.concurrency)
        notified = wake_workers(connection, queue=queue, count=workers)
        note_woken(connection, queue, notified=notified, asked_at=asked_at)


def is_soon(job: NewJob, poll_interval: timedelta) -> bool:
    """Return whether the job is due before an idle worker would poll.

    One with a short delay wakes a worker too, so that it sleeps no longer than until then.
    """
    if job.scheduled_at is not None:
        # An instant on the server's clock, which only the worker can compare.
        return True
    return job.delay is None or job.delay <= poll_interval


def _notified_queues(connection: BaseDatabaseWrapper) -> set[str]:
    """Return the queues whose workers the open transaction will notify, to be read and added to.

    A rollback to a savepoint takes back the NOTIFY of what came after it. Django begins a new list
    of commit hooks then, as it does at the end of each transaction: while the list is the same,
    nothing was taken back.
    """
    if not (connection.in_atomic_block and connection.commit_on_exit):
        # Without a transaction, or one that Django neither begins nor ends.
        return set()
    hooks = connection.run_on_commit
    known = _notified.get(connection)
    if known is None or known[0] is not hooks:
        known = _notified[connection] = (hooks, set())
    return known[1]
