"""Replace: a job that has not started gets the arguments of a new one with the same key.

The existing jobs with that key are its duplicates. They are read, locked and read again. If they
changed in between, the attempt starts over, so a job is never inserted beside a waiting duplicate.

The jobs that have the new arguments supersede the other duplicates. A running one is never locked,
because it could not finish until the caller commits. It keeps the key in the unique index.

The locks of one key have an order: first its entry in the unique index and the rows of its
duplicates, and last the record of its latest job.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from operator import attrgetter
from typing import Final

from django.db import IntegrityError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ...definitions.attempts.context import running_job
from ...exceptions import JobAlreadyStarted
from ...schema.gate_names import SUPERSEDED
from ...shards import on_shard
from ...store.enqueue import NewJob, enqueue_jobs, key_gate
from ...store.execute import JobId
from ...store.keys import Duplicate, find_duplicates, keep_latest, list_marker_slots, probe_sharers
from ...store.replacement import (
    find_followers,
    find_started,
    index_key,
    lock_duplicates,
    mark_superseded,
    replace_jobs,
    supersede_jobs,
    wait_for_duplicates,
)
from ..gates.after_commit import unblock_after_commit
from ..handles.enqueued import EnqueuedJob, handle_of
from ..inserting import insert_jobs, sharing
from ..waking import wake_queues
from .duplicates import (
    adds,
    are_relevant,
    holders,
    if_started,
    started,
    supersedes,
    takes_free_key,
    to_change,
    under_way,
    unstarted,
    waiting,
    yields_to,
)
from .former_names import aliases_of, with_aliases
from .key_order import ContendedKeyError, await_keys, giving_way, in_key_order
from .succession import take_over

#: A worker starts or requeues a job within this time of claiming it. Until then a limit or its
#: group may still block it, or it may start after a job that is added now.
STARTS_WITHIN: Final = timedelta(seconds=1.5)

#: Seconds between polls of a job that was just claimed.
_PAUSE: Final = 0.01

#: Tries to move a key after the commit, while its jobs are locked.
_TRIES: Final = 10

Duplicates = Mapping[int, Sequence[Duplicate]]

#: A request, and the jobs that have its arguments.
Latest = tuple[NewJob, list[JobId]]


def enqueue_or_replace(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]
) -> list[EnqueuedJob]:
    """Insert jobs, or replace the duplicates of those that have a key policy.

    Needs an open transaction. The jobs that replace must have distinct keys.

    Raises:
        JobAlreadyStarted: a duplicate has started, and the caller asked for this error.
    """
    attempt = partial(_attempt, search=_DuplicateSearch(connection), contended=set())
    return in_key_order(connection, jobs, attempt)


def check_snapshot(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> None:
    """Raise a serialization failure if the snapshot hides a duplicate that has parents.

    The markers of such jobs aren't written in key order, so call this before taking any key.
    """
    if jobs and (slots := list_marker_slots(connection)):
        _probe(connection, jobs, slots)


def _probe(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], slots: list[int]) -> None:
    """Check many markers at once, but wait for only one at a time."""
    with suppress(ContendedKeyError), transaction.atomic(using=connection.alias):
        with giving_way(connection):
            await_keys(connection, partial(probe_sharers, slots=slots), jobs)
        return
    if middle := len(jobs) // 2:
        _probe(connection, jobs[:middle], slots)
        _probe(connection, jobs[middle:], slots)
    else:
        for slot in slots:
            await_keys(connection, partial(probe_sharers, slots=[slot]), jobs)


class _DuplicateSearch:
    """Finds duplicates for one call. One that finishes during the call still counts as started.

    Otherwise waiting for a short job would turn ``if_started="skip"`` into a second job.
    """

    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        self._connection = connection
        self._seen: defaultdict[str, set[JobId]] = defaultdict(set)

    def find(self, jobs: Mapping[int, NewJob]) -> Duplicates:
        """Return the duplicates of the jobs that have some, by index."""
        found = self._unfinished(list(jobs.values()))
        indexes, duplicates = list(jobs), defaultdict(list)
        for other in sorted(
            found + self._finished(list(jobs.values()), found), key=attrgetter("id")
        ):
            duplicates[indexes[other.position - 1]].append(other)
        return {index: self._mark_followers(some) for index, some in duplicates.items()}

    def _unfinished(self, jobs: Sequence[NewJob]) -> list[Duplicate]:
        running, named, found = running_job(), with_aliases(enumerate(jobs)), []
        for other in find_duplicates(
            self._connection,
            [job for _, job in named],
            starts_within=STARTS_WITHIN,
            own_id=running.id if running else None,
        ):
            index, job = named[other.position - 1]
            # An entry in the unique index under a former name isn't in the new job's way.
            holds_key = other.holds_key and job is jobs[index]
            found.append(replace(other, position=index + 1, holds_key=holds_key))
        return found

    def _mark_followers(self, some: list[Duplicate]) -> list[Duplicate]:
        ids, others = [one.id for one in waiting(some)], [one.id for one in under_way(some)]
        followers = find_followers(self._connection, ids, others) if ids and others else []
        return [replace(one, state="following") if one.id in followers else one for one in some]

    def _finished(self, jobs: Sequence[NewJob], found: Sequence[Duplicate]) -> list[Duplicate]:
        seen = [self._seen[key_gate(job)] for job in jobs]
        for other in found:
            seen[other.position - 1].add(other.id)
        positions = {job_id: number for number, ids in enumerate(seen, 1) for job_id in ids}
        gone = positions.keys() - {other.id for other in found}
        ended = find_started(self._connection, gone) if gone else []
        return [Duplicate(positions[job_id], job_id, "finished") for job_id in ended]


def _attempt(
    connection: BaseDatabaseWrapper,
    jobs: Sequence[NewJob],
    search: _DuplicateSearch,
    contended: set[str],
) -> list[EnqueuedJob]:
    # With several jobs, only inserts wait for other transactions, and they do so in key order.
    duplicates = _find_settled(search, jobs)
    free = {i: job for i, job in enumerate(jobs) if takes_free_key(job, duplicates.get(i, ()))}
    taken = {index: some for index, some in duplicates.items() if are_relevant(some)}
    taken |= {i: () for i, job in enumerate(jobs) if not (job.may_create or i in taken)}
    replacing = {index: job for index, job in enumerate(jobs) if job.key_policy}
    unlocked = [index for index in taken if not holders(to_change(jobs[index], taken[index]))]
    # No open replace has added a job beside a holder that is still waiting. For a free key that is
    # rare enough to find out when its record is written.
    unsure = [
        job
        for index, job in replacing.items()
        if not holders(waiting(taken.get(index, ())))
        and (index not in free or key_gate(job) in contended)
    ]
    await_keys(connection, _lock_keys, unsure)
    await_keys(connection, enqueue_jobs, [jobs[index] for index in unlocked])
    found = _insert(connection, free, duplicates)
    if replacing:
        _lock(connection, jobs, taken)
        new = [_latest(free[i], found[i], taken.get(i, ())) for i in free if i in replacing]
        _record_new(connection, new, contended)
        own = {one.id for one in found.values() if one.created}
        if _states(search.find(replacing), own) != _states(duplicates, own):
            raise ContendedKeyError
        found |= _resolve(connection, jobs, taken)
        if latest := [i for i in taken if i not in free and supersedes(jobs[i], taken[i])]:
            with giving_way(connection) if len(jobs) > 1 else nullcontext():
                _record(connection, [_latest(jobs[i], found[i], taken[i]) for i in latest])
        for index, some in taken.items():
            if supersedes(jobs[index], some):
                take_over(connection, found[index], some)
    return [found[index] for index in range(len(jobs))]


def _record_new(
    connection: BaseDatabaseWrapper, jobs: Sequence[Latest], contended: set[str]
) -> None:
    """Record jobs that took free keys as the latest, or have the next attempt wait for that."""
    if not jobs:
        return
    try:
        with giving_way(connection):
            _record(connection, jobs)
    except ContendedKeyError:
        contended.update(key_gate(job) for job, _ in jobs)
        raise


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


def _latest(job: NewJob, enqueued: EnqueuedJob, duplicates: Sequence[Duplicate]) -> Latest:
    return job, [enqueued.id, *(one.id for one in unstarted(duplicates) if one.id != enqueued.id)]


def _record(connection: BaseDatabaseWrapper, jobs: Sequence[Latest]) -> None:
    named = [(one, ids[0]) for job, ids in jobs for one in (job, *aliases_of(job))]
    peers = {ids[0]: ids[1:] for _, ids in jobs}
    keep_latest(connection, [job for job, _ in named], [job_id for _, job_id in named], peers)


def _lock_keys(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> None:
    """Keep other calls of replace out, by writing the record that each of them writes."""
    _record(connection, [(job, [JobId(0)]) for job in jobs])


def _insert(
    connection: BaseDatabaseWrapper, jobs: Mapping[int, NewJob], duplicates: Duplicates
) -> dict[int, EnqueuedJob]:
    written = insert_jobs(connection, list(jobs.values()))
    found = dict(zip(jobs, written, strict=True))
    if any(jobs[index].key_policy and not one.created for index, one in found.items()):
        raise ContendedKeyError
    added = [index for index in jobs if started(duplicates.get(index, ()))]
    return found | {index: handle_of(found[index].id, jobs[index], "added") for index in added}


def _lock(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], duplicates: Duplicates) -> None:
    """Lock the duplicates that are going to change."""
    ids = [
        other.id for index, some in duplicates.items() for other in to_change(jobs[index], some)
    ]
    lock = wait_for_duplicates if len(jobs) == 1 else lock_duplicates
    if ids and len(lock(connection, ids)) < len(ids):
        raise ContendedKeyError
    # Without a lock on the holder, adding a job may have to wait, which only a single key may do.
    for index, some in duplicates.items():
        if holders(some) and adds(jobs[index], some) and not holders(to_change(jobs[index], some)):
            if len(jobs) > 1:
                raise ContendedKeyError
            _lock_keys(connection, jobs)


def _resolve(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], duplicates: Duplicates
) -> dict[int, EnqueuedJob]:
    """Replace the unstarted duplicates, and apply ``if_started`` to those that have started."""
    found: dict[int, EnqueuedJob] = {}
    changes: dict[JobId, NewJob] = {}
    added: dict[int, NewJob] = {}
    outdated: list[Duplicate] = []
    running: list[JobId] = []
    for index, some in duplicates.items():
        job = jobs[index]
        if (blockers := yields_to(job, some)) or not (job.may_create or unstarted(some)):
            found[index] = _leave_alone(job, blockers)
            continue
        changes |= {other.id: job for other in unstarted(some)}
        outdated += [other for other in to_change(job, some) if other.id not in changes]
        running += [one.id for one in some if one.state == "running" and supersedes(job, some)]
        if not adds(job, some):
            replaced = waiting(some) or unstarted(some)
            found[index] = handle_of(replaced[0].id, job, "replaced")
        else:
            is_held = any(other.state in {"running", "following"} for other in holders(some))
            added[index] = sharing(job) if is_held else job
    if changes:
        change_jobs(connection, changes)
    _supersede(connection, outdated)
    # The jobs whose keys were free have been inserted already.
    left = {index: job for index, job in added.items() if holders(duplicates[index])}
    found |= _insert(connection, left, duplicates)
    for job in added.values():
        if job.shared_key:
            _take_key_after_commit(connection, job)
    if running:
        transaction.on_commit(
            lambda: mark_superseded(connection, running), using=connection.alias, robust=True
        )
    return found


def _supersede(connection: BaseDatabaseWrapper, locked: Sequence[Duplicate]) -> None:
    if locked:
        supersede_jobs(connection, [other.id for other in locked])
        unblock_after_commit([SUPERSEDED])


def _take_key_after_commit(connection: BaseDatabaseWrapper, job: NewJob) -> None:
    """Move a key in the unique index to the latest job, where ``pgjobs_enqueue()`` looks for it.

    If the running job has finished meanwhile, an enqueue that couldn't see the uncommitted job may
    have taken the key. Its job is superseded too.
    """
    find = partial(find_duplicates, connection, [job], starts_within=timedelta(0), own_id=None)
    indexed = replace(job, id=None, idempotency_key=job.shared_key)

    def take_key() -> None:
        for _ in range(_TRIES):
            with (
                on_shard(connection.alias),
                suppress(IntegrityError, ContendedKeyError),
                transaction.atomic(using=connection.alias),
            ):
                ids = [other.id for other in find() if other.holds_key or other.is_latest]
                if len(lock_duplicates(connection, ids)) == len(ids):
                    locked = [other for other in find() if other.id in ids]
                    for latest in (one for one in locked if one.is_latest and not one.holds_key):
                        _supersede(connection, holders(locked))
                        # The row is locked, but the index comes first in the order of locks.
                        with giving_way(connection):
                            index_key(connection, latest.id)
                    return
            await_keys(connection, enqueue_jobs, [indexed])
            time.sleep(_PAUSE)

    transaction.on_commit(take_key, using=connection.alias, robust=True)


def _leave_alone(job: NewJob, blockers: Sequence[Duplicate]) -> EnqueuedJob:
    if not blockers:
        return handle_of(JobId(0), job, "missing")
    job_id = blockers[0].id
    if if_started(job) == "raise":
        raise JobAlreadyStarted(
            f"Job {job_id} ({job.job_name}) has already started, so it was not replaced.",
            job_id=job_id,
        )
    return handle_of(job_id, job, "found")


def _states(duplicates: Duplicates, own: set[JobId]) -> set[tuple[JobId, str, bool]]:
    others = [other for some in duplicates.values() for other in some if other.id not in own]
    return {(other.id, other.state, other.holds_key) for other in others}
