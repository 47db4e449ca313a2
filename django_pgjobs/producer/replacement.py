"""Replace: a job that has not started gets the arguments of a new one with the same key.

The existing jobs with that key are its duplicates. They are read, locked and read again. If they
changed in between, the attempt starts over, so a job is never inserted beside a waiting duplicate.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from datetime import timedelta
from functools import partial
from operator import attrgetter
from typing import Final

from django.db import transaction
from django.db.backends.base.base import BaseDatabaseWrapper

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
    share_keys,
    wait_for_duplicates,
)
from .after_commit import unblock_after_commit
from .enqueued import EnqueuedJob, handle_of
from .inserting import insert_jobs
from .key_order import ContendedKeyError, in_key_order
from .waking import wake_queues

#: A worker starts or requeues a job within this time of claiming it. Until then a limit or its
#: group may still block it, so it is unknown whether the job has started.
STARTS_WITHIN: Final = timedelta(seconds=1.5)

#: Seconds between polls of a job that was just claimed.
_PAUSE: Final = 0.01

Duplicates = Mapping[int, Sequence[Duplicate]]


def enqueue_or_replace(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]
) -> list[EnqueuedJob]:
    """Insert jobs, or replace the duplicates of those that have a key policy.

    Needs an open transaction. The jobs that replace must have distinct keys.

    Raises:
        JobAlreadyStarted: a duplicate has started, and the caller asked for this error.
    """
    return in_key_order(connection, jobs, partial(_attempt, search=_DuplicateSearch(connection)))


class _DuplicateSearch:
    """Finds duplicates for one call. One that finishes during the call still counts as started.

    Otherwise waiting for a short job would turn ``if_started="skip"`` into a second job.
    """

    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        self._connection = connection
        self._seen: defaultdict[str, set[JobId]] = defaultdict(set)

    def find(self, jobs: Mapping[int, NewJob]) -> Duplicates:
        """Return the duplicates of the jobs that have some, by index."""
        running = running_job()
        found = find_duplicates(
            self._connection,
            list(jobs.values()),
            starts_within=STARTS_WITHIN,
            own_id=running.id if running else None,
        )
        indexes, duplicates = list(jobs), defaultdict(list)
        for other in sorted(
            found + self._finished(list(jobs.values()), found), key=attrgetter("id")
        ):
            duplicates[indexes[other.position - 1]].append(other)
        return dict(duplicates)

    def _finished(self, jobs: Sequence[NewJob], found: Sequence[Duplicate]) -> list[Duplicate]:
        seen = [self._seen[key_gate(job)] for job in jobs]
        for other in found:
            seen[other.position - 1].add(other.id)
        positions = {job_id: number for number, ids in enumerate(seen, 1) for job_id in ids}
        gone = positions.keys() - {other.id for other in found}
        started = find_started(self._connection, gone) if gone else []
        return [
            Duplicate(positions[job_id], job_id, "started", holds_key=False) for job_id in started
        ]


def _attempt(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], search: _DuplicateSearch
) -> list[EnqueuedJob]:
    # With several jobs, only inserts wait for other transactions, and they do so in key order.
    duplicates = _find_settled(search, jobs)
    free = [index for index, job in enumerate(jobs) if _is_free(job, duplicates.get(index, ()))]
    taken = {index: duplicates[index] for index in duplicates.keys() - free}
    unlocked = [index for index in taken if not _holders(_to_change(jobs[index], taken[index]))]
    _await_holders(connection, [jobs[index] for index in unlocked])
    found = _insert(connection, jobs, free, duplicates)
    if taken:
        _lock(connection, jobs, taken)
        if _states(search.find({index: jobs[index] for index in taken})) != _states(taken):
            raise ContendedKeyError
        found |= _resolve(connection, jobs, taken)
    return [found[index] for index in range(len(jobs))]


def change_jobs(connection: BaseDatabaseWrapper, changes: Mapping[JobId, NewJob]) -> None:
    """Give new arguments to jobs that the caller has locked."""
    changed = replace_jobs(connection, changes)
    # Claims and unblocking skip these rows while they are locked, so repeat both after the commit.
    wake_queues(connection, Counter(one.queue_name for one in changed if one.queue_name))
    unblock_after_commit(gate for one in changed for gate in one.gates)


def _find_settled(search: _DuplicateSearch, jobs: Sequence[NewJob]) -> Duplicates:
    """Return the replacing jobs' duplicates, once it is known whether they have started."""
    replacing = {index: job for index, job in enumerate(jobs) if job.key_policy}
    while replacing:
        duplicates = search.find(replacing)
        if not any(one.state == "claimed" for some in duplicates.values() for one in some):
            return duplicates
        if len(jobs) > 1:
            # With busy workers, there may never be a moment when none of many jobs is claimed.
            raise ContendedKeyError
        time.sleep(_PAUSE)
    return {}


def _is_free(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether the job can be written without touching a duplicate."""
    if _holders(duplicates) or any(other.state == "waiting" for other in duplicates):
        return False
    return not _started(duplicates) or _if_started(job) == "enqueue"


def _await_holders(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> None:
    """Wait for open transactions that are changing these keys, without keeping a lock."""
    if jobs:
        with transaction.atomic(using=connection.alias):
            enqueue_jobs(connection, jobs)
            transaction.set_rollback(True, using=connection.alias)


def _insert(
    connection: BaseDatabaseWrapper,
    jobs: Sequence[NewJob],
    indexes: Sequence[int],
    duplicates: Duplicates,
) -> dict[int, EnqueuedJob]:
    written = insert_jobs(connection, [jobs[index] for index in indexes])
    found = dict(zip(indexes, written, strict=True))
    if any(jobs[index].key_policy and not one.created for index, one in found.items()):
        raise ContendedKeyError
    added = [index for index in indexes if _started(duplicates.get(index, ()))]
    return found | {index: handle_of(found[index].id, jobs[index], "added") for index in added}


def _lock(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], duplicates: Duplicates) -> None:
    """Lock the duplicates that are going to change."""
    ids = [
        other.id for index, some in duplicates.items() for other in _to_change(jobs[index], some)
    ]
    lock = wait_for_duplicates if len(jobs) == 1 else lock_duplicates
    if ids and len(lock(connection, ids)) < len(ids):
        raise ContendedKeyError


def _resolve(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], duplicates: Duplicates
) -> dict[int, EnqueuedJob]:
    """Replace the waiting duplicates, or apply ``if_started`` to those that have started."""
    found: dict[int, EnqueuedJob] = {}
    changes: dict[JobId, NewJob] = {}
    holders: dict[int, JobId] = {}
    for index, some in duplicates.items():
        job, changing = jobs[index], _to_change(jobs[index], some)
        if not changing:
            found[index] = _leave_started(job, _started(some)[0].id)
        elif changing[0].state == "waiting":
            changes |= {other.id: job for other in changing}
            found[index] = handle_of(changing[0].id, job, "replaced")
        else:
            holders[index] = changing[0].id
    if changes:
        change_jobs(connection, changes)
    if holders:
        # These inserts cannot wait: until the commit, others still see the old holders.
        release_keys(connection, holders.values())
        # So that if_started still finds a job that outlasts the one that took its key.
        gates = {
            job_id: key_gate(jobs[index])
            for index, job_id in holders.items()
            if not jobs[index].is_debounced
        }
        share_keys(connection, gates)
        found |= _insert(connection, jobs, list(holders), duplicates)
    return found


def _to_change(job: NewJob, duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    """Return the duplicates that get new arguments, or else the one that must release the key."""
    if waiting := [other for other in duplicates if other.state == "waiting"]:
        return waiting
    if _started(duplicates) and _if_started(job) != "enqueue":
        return []
    return _holders(duplicates)


def _leave_started(job: NewJob, job_id: JobId) -> EnqueuedJob:
    if _if_started(job) == "raise":
        raise JobAlreadyStarted(
            f"Job {job_id} ({job.job_name}) has already started, so it was not replaced.",
            job_id=job_id,
        )
    return handle_of(job_id, job, "found")


def _holders(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    return [other for other in duplicates if other.holds_key]


def _started(duplicates: Sequence[Duplicate]) -> list[Duplicate]:
    return [other for other in duplicates if other.state == "started"]


def _if_started(job: NewJob) -> str | None:
    return job.key_policy.if_started if job.key_policy else None


def _states(duplicates: Duplicates) -> set[tuple[JobId, str, bool]]:
    return {
        (other.id, other.state, other.holds_key) for some in duplicates.values() for other in some
    }
