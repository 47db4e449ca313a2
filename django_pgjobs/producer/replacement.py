"""Replace: a job that has not started gets the arguments of a new one with the same key.

The jobs with that key are its twins. They are read, locked and read again; if that shows a change,
the attempt starts over. So a job is never written beside a twin that has not started.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from datetime import timedelta
from functools import partial
from operator import attrgetter
from typing import Any, Final

from django.db import transaction

from ..definitions.attempts.context import running_job
from ..exceptions import JobAlreadyStarted
from ..store.enqueue import NewJob, enqueue_jobs
from ..store.execute import JobId
from ..store.keys import (
    Duplicate,
    find_duplicates,
    find_started,
    key_gate,
    lock_duplicates,
    release_keys,
    replace_jobs,
    wait_for_duplicates,
)
from .after_commit import unblock_after_commit
from .enqueued import EnqueuedJob, handle_of
from .inserting import insert_jobs
from .key_order import ContendedKeyError, in_key_order
from .waking import wake_queues

#: A worker starts or requeues a job within this time of claiming it. Until then, a claimed job may
#: be refused by a limit or its group, so nobody can tell whether it has started.
STARTS_WITHIN: Final = timedelta(seconds=1.5)

#: Seconds between two looks at a job that was just claimed.
_PAUSE: Final = 0.01

Twins = Mapping[int, Sequence[Duplicate]]


def enqueue_or_replace(connection: Any, jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Write jobs, or replace the twins of those with a policy.

    Args:
        connection: to the tables, in a transaction.
        jobs: those that replace have keys of their own.

    Raises:
        JobAlreadyStarted: a twin has started, and the caller has asked for this error.
    """
    return in_key_order(connection, jobs, partial(_attempt, search=_TwinSearch(connection)))


class _TwinSearch:
    """Finds twins for one call. One that finishes during the call still counts as started.

    Otherwise waiting for a short job would turn ``if_started="skip"`` into a second job.
    """

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._seen: defaultdict[str, set[JobId]] = defaultdict(set)

    def find(self, jobs: Mapping[int, NewJob]) -> Twins:
        """Return the twins of the jobs that have some, by index."""
        running = running_job()
        found = find_duplicates(
            self._connection,
            list(jobs.values()),
            starts_within=STARTS_WITHIN,
            own_id=running.id if running else None,
        )
        indexes, twins = list(jobs), defaultdict(list)
        for twin in sorted(
            found + self._finished(list(jobs.values()), found), key=attrgetter("id")
        ):
            twins[indexes[twin.position - 1]].append(twin)
        return dict(twins)

    def _finished(self, jobs: Sequence[NewJob], found: Sequence[Duplicate]) -> list[Duplicate]:
        seen = [self._seen[key_gate(job)] for job in jobs]
        for twin in found:
            seen[twin.position - 1].add(twin.id)
        positions = {job_id: number for number, ids in enumerate(seen, 1) for job_id in ids}
        gone = positions.keys() - {twin.id for twin in found}
        started = find_started(self._connection, gone) if gone else []
        return [
            Duplicate(positions[job_id], job_id, "started", holds_key=False) for job_id in started
        ]


def _attempt(connection: Any, jobs: Sequence[NewJob], search: _TwinSearch) -> list[EnqueuedJob]:
    # With several jobs, only inserts wait for other transactions, and they do so in key order.
    twins = _find_settled(search, jobs)
    free = [index for index, job in enumerate(jobs) if _is_free(job, twins.get(index, ()))]
    taken = {index: twins[index] for index in twins.keys() - free}
    unlocked = [index for index in taken if not _holders(_to_change(jobs[index], taken[index]))]
    _await_holders(connection, [jobs[index] for index in unlocked])
    found = _insert(connection, jobs, free, twins)
    if taken:
        _lock(connection, jobs, taken)
        if _states(search.find({index: jobs[index] for index in taken})) != _states(taken):
            raise ContendedKeyError
        found |= _resolve(connection, jobs, taken)
    return [found[index] for index in range(len(jobs))]


def change_jobs(connection: Any, changes: Mapping[JobId, NewJob]) -> None:
    """Give new arguments to jobs that the caller has locked."""
    changed = replace_jobs(connection, changes)
    # Their rows are locked until the commit: claims and unblocking skip them meanwhile.
    wake_queues(connection, Counter(one.queue_name for one in changed if one.queue_name))
    unblock_after_commit(gate for one in changed for gate in one.gates)


def _find_settled(search: _TwinSearch, jobs: Sequence[NewJob]) -> Twins:
    """Return the twins of the jobs that replace, once it is known whether they have started."""
    replacing = {index: job for index, job in enumerate(jobs) if job.key_policy}
    while replacing:
        twins = search.find(replacing)
        if not any(twin.state == "claimed" for some in twins.values() for twin in some):
            return twins
        if len(jobs) > 1:
            # Busy workers may never leave all of many jobs alone at once.
            raise ContendedKeyError
        time.sleep(_PAUSE)
    return {}


def _is_free(job: NewJob, twins: Sequence[Duplicate]) -> bool:
    """Return whether the job can be written without touching a twin."""
    if _holders(twins) or any(twin.state == "waiting" for twin in twins):
        return False
    return not _started(twins) or _if_started(job) == "enqueue"


def _await_holders(connection: Any, jobs: Sequence[NewJob]) -> None:
    """Wait for open transactions that are changing these keys, without keeping a lock."""
    if jobs:
        with transaction.atomic(using=connection.alias):
            enqueue_jobs(connection, jobs)
            transaction.set_rollback(True, using=connection.alias)


def _insert(
    connection: Any, jobs: Sequence[NewJob], indexes: Sequence[int], twins: Twins
) -> dict[int, EnqueuedJob]:
    written = insert_jobs(connection, [jobs[index] for index in indexes])
    found = dict(zip(indexes, written, strict=True))
    if any(jobs[index].key_policy and not one.created for index, one in found.items()):
        raise ContendedKeyError
    added = [index for index in indexes if _started(twins.get(index, ()))]
    return found | {index: handle_of(found[index].id, jobs[index], "added") for index in added}


def _lock(connection: Any, jobs: Sequence[NewJob], twins: Twins) -> None:
    """Lock the twins that are going to change."""
    ids = [twin.id for index, some in twins.items() for twin in _to_change(jobs[index], some)]
    lock = wait_for_duplicates if len(jobs) == 1 else lock_duplicates
    if ids and len(lock(connection, ids)) < len(ids):
        raise ContendedKeyError


def _resolve(connection: Any, jobs: Sequence[NewJob], twins: Twins) -> dict[int, EnqueuedJob]:
    """Replace the twins that wait, or else do what the caller has chosen for started ones."""
    found: dict[int, EnqueuedJob] = {}
    changes: dict[JobId, NewJob] = {}
    holders: dict[int, JobId] = {}
    for index, some in twins.items():
        job, changing = jobs[index], _to_change(jobs[index], some)
        if not changing:
            found[index] = _leave_started(job, _started(some)[0].id)
        elif changing[0].state == "waiting":
            changes |= {twin.id: job for twin in changing}
            found[index] = handle_of(changing[0].id, job, "replaced")
        else:
            holders[index] = changing[0].id
    if changes:
        change_jobs(connection, changes)
    if holders:
        # These inserts cannot wait: until the commit, others still see the old holders.
        release_keys(connection, holders.values())
        found |= _insert(connection, jobs, list(holders), twins)
    return found


def _to_change(job: NewJob, twins: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the twins that get new arguments, or else the one that has to give up the key."""
    if waiting := [twin for twin in twins if twin.state == "waiting"]:
        return waiting
    if _started(twins) and _if_started(job) != "enqueue":
        return []
    return _holders(twins)


def _leave_started(job: NewJob, job_id: JobId) -> EnqueuedJob:
    if _if_started(job) == "raise":
        raise JobAlreadyStarted(
            f"Job {job_id} ({job.job_name}) has already started, so it was not replaced.",
            job_id=job_id,
        )
    return handle_of(job_id, job, "found")


def _holders(twins: Sequence[Duplicate]) -> list[Duplicate]:
    return [twin for twin in twins if twin.holds_key]


def _started(twins: Sequence[Duplicate]) -> list[Duplicate]:
    return [twin for twin in twins if twin.state == "started"]


def _if_started(job: NewJob) -> str | None:
    return job.key_policy.if_started if job.key_policy else None


def _states(twins: Twins) -> set[tuple[JobId, str, bool]]:
    return {(twin.id, twin.state, twin.holds_key) for some in twins.values() for twin in some}
