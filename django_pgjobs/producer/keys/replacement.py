"""Replace: a job that has not started gets the arguments of a new one with the same unique key.

Start reading at ``_insert_or_replace``. The terms are:

- A *request* is one job of an enqueue. It is *resolved* once it has the job to return.
- Its *duplicates* are the existing jobs with its key. Those that have had no attempt get the new
  arguments. For the others, ``if_started`` says whether to supersede them, skip or raise.
- The *holder* is the duplicate that has the key in the unique index. Others only *share* it.
- A key's *record* is a row that names its latest job, which supersedes the rest.
- To *give way* is to raise ``ContendedKeyError`` instead of waiting for a lock. After that error,
  key_order.py rolls back and tries again, with fewer keys if there are several. To avoid
  deadlocks, most waits are allowed only in a call with a single key (``may_wait``).

The duplicates are read, locked and read again. If they changed in between, the write starts over,
so a job is never inserted beside a duplicate that could take its arguments instead. A running
duplicate is never locked, because it could not finish until the caller commits. It keeps the key
in the unique index.
The locks of one key have an order: first its entry in the unique index and the rows of its
duplicates, and last its record.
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
from ...store.keys import Duplicate, find_duplicates, list_marker_slots, probe_sharers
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
from ...store.restarts import read_outgoing
from ..enqueue_requests import EnqueueRequest, at_position, job_rows
from ..gates.after_commit import unblock_after_commit
from ..handles.enqueued import EnqueuedJob, build_handle
from ..inserting import insert_or_find, with_shared_key
from ..waking import wake_queues
from .duplicates import (
    adds,
    are_relevant,
    holders,
    if_started,
    started,
    state_of_successor,
    supersedes,
    takes_free_key,
    to_change,
    under_way,
    unstarted,
    waiting,
    yields_to,
)
from .former_names import under_all_names
from .key_order import ContendedKeyError, Writer, await_keys, giving_way
from .latest_records import latest_record, lock_keys, record_new, write_records
from .succession import take_over

#: A worker starts or requeues a job within this time of claiming it. Until then a limit or its
#: group may still block it, or it may start after a job that is added now.
STARTS_WITHIN: Final = timedelta(seconds=1.5)

#: Seconds between polls of a job that was just claimed.
_PAUSE: Final = 0.01

#: Tries to move a key after the commit, while its jobs are locked.
_TRIES: Final = 10

Duplicates = Mapping[EnqueueRequest, Sequence[Duplicate]]


def replacing_writer(connection: BaseDatabaseWrapper) -> Writer:
    """Return the writer for one enqueue. It remembers what its earlier tries have seen."""
    return partial(_insert_or_replace, search=_DuplicateSearch(connection), contended=set())


def check_snapshot(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]) -> None:
    """Raise a serialization failure if the snapshot hides a duplicate that has parents.

    Above READ COMMITTED, this transaction can't see a job that was committed after it began. A job
    with parents isn't in the unique index under its plain key either, so its enqueue leaves a
    *marker* row, under one of several numbers (``slots``). Trying to insert the same row reveals
    it. Markers aren't written in key order, so call this before taking any key.
    """
    if jobs and (slots := list_marker_slots(connection)):
        _probe(connection, jobs, slots)


def _probe(connection: BaseDatabaseWrapper, jobs: Sequence[NewJob], slots: list[int]) -> None:
    """Check all markers at once. If one is locked, halve the jobs, and wait for one at a time."""
    with suppress(ContendedKeyError), transaction.atomic(using=connection.alias):
        with giving_way(connection):
            await_keys(connection, partial(probe_sharers, slots=slots), jobs)
        return
    if len(jobs) > 1:
        middle = len(jobs) // 2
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

    def find(self, requests: Sequence[EnqueueRequest]) -> Duplicates:
        """Return the duplicates of the requests that have some, oldest first."""
        unfinished = self._unfinished(requests)
        finished = self._finished(job_rows(requests), unfinished)
        duplicates = defaultdict(list)
        for other in sorted(unfinished + finished, key=attrgetter("id")):
            duplicates[at_position(requests, other.position)].append(other)
        return {request: self._mark_followers(others) for request, others in duplicates.items()}

    def _unfinished(self, requests: Sequence[EnqueueRequest]) -> list[Duplicate]:
        """Read the requests' unfinished duplicates, under current and former job names."""
        running = running_job()
        lookups = under_all_names(requests)
        positions = {request: position for position, request in enumerate(requests, 1)}
        rows = find_duplicates(
            self._connection,
            [lookup.job for lookup in lookups],
            starts_within=STARTS_WITHIN,
            own_id=running.id if running else None,
        )
        # A successor runs only if a job that is being cancelled doesn't complete, so its state
        # depends on that job, which read_outgoing() looks up.
        successor_ids = {row.id for row in rows if row.state == "successor"}
        predecessor_states = read_outgoing(self._connection, successor_ids)
        duplicates = []
        for row in rows:
            match = at_position(lookups, row.position)
            # An entry in the unique index under a former name isn't in the new job's way.
            holds_key = row.holds_key and match.job is match.request.job
            state = row.state
            if state == "successor":
                state = state_of_successor(match.job, predecessor_states.get(row.id))
            position = positions[match.request]
            duplicates.append(replace(row, position=position, state=state, holds_key=holds_key))
        return duplicates

    def _mark_followers(self, duplicates: list[Duplicate]) -> list[Duplicate]:
        """Give the state "following" to the duplicates that depend on one that has started."""
        waiting_ids = [other.id for other in waiting(duplicates)]
        started_ids = [other.id for other in under_way(duplicates)]
        if not (waiting_ids and started_ids):
            return duplicates
        followers = find_followers(self._connection, waiting_ids, started_ids)
        return [
            replace(other, state="following") if other.id in followers else other
            for other in duplicates
        ]

    def _finished(
        self, jobs: Sequence[NewJob], unfinished: Sequence[Duplicate]
    ) -> list[Duplicate]:
        """Return the duplicates that an earlier search saw, and that have since run and ended."""
        seen = [self._seen[key_gate(job)] for job in jobs]
        for other in unfinished:
            at_position(seen, other.position).add(other.id)
        positions = {job_id: number for number, ids in enumerate(seen, 1) for job_id in ids}
        missing_ids = positions.keys() - {other.id for other in unfinished}
        ended_ids = find_started(self._connection, missing_ids) if missing_ids else []
        return [Duplicate(positions[job_id], job_id, "finished") for job_id in ended_ids]


def _insert_or_replace(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    search: _DuplicateSearch,
    contended: set[str],
) -> None:
    """Insert jobs, or replace the duplicates of those that have a key policy.

    Needs an open transaction. The jobs that replace must have distinct keys. With several jobs,
    only inserts wait for other transactions, and they do so in key order.

    Raises:
        JobAlreadyStarted: a duplicate has started, and the caller asked for this error.
    """
    is_single = len(requests) == 1
    replacing = [request for request in requests if request.job.key_policy]
    # 1. Read the duplicates. Sort the requests into those whose keys are free, and those that have
    # to deal with duplicates. A request can be both.
    duplicates = _find_once_none_is_claimed(search, replacing, may_wait=is_single)
    free = [
        request for request in requests if takes_free_key(request.job, duplicates.get(request, ()))
    ]
    taken = {request: others for request, others in duplicates.items() if are_relevant(others)}
    for request in requests:
        # With if_missing="skip", step 4 sets the result even if there is no duplicate.
        if not request.job.may_create:
            taken.setdefault(request, ())

    # 2. Insert the jobs whose keys are free.
    _await_open_writes(connection, replacing, set(free), taken, contended)
    insert_or_find(connection, free)
    _confirm_inserted(free, duplicates)
    if not replacing:
        return

    # 3. Lock the duplicates that will change, and start over if any has changed since step 1.
    _lock(connection, taken, may_wait=is_single)
    new_records = [
        latest_record(request, taken.get(request, ()))
        for request in free
        if request.job.key_policy
    ]
    record_new(connection, new_records, contended)
    inserted_ids = {request.handle.id for request in free if request.handle.created}
    if _state_snapshot(search.find(replacing), inserted_ids) != _state_snapshot(
        duplicates, inserted_ids
    ):
        raise ContendedKeyError

    # 4. Update or supersede the duplicates, and record the latest job of each key.
    _resolve(connection, taken)
    _become_latest(connection, taken, set(free), may_wait=is_single)


def _await_open_writes(
    connection: BaseDatabaseWrapper,
    replacing: Sequence[EnqueueRequest],
    free: set[EnqueueRequest],
    taken: Duplicates,
    contended: set[str],
) -> None:
    """Wait for the transactions that may be adding a duplicate that this one can't see yet."""
    # First, wait for other replaces, by briefly locking the keys' records. Skip a key whose holder
    # can take the new arguments, because no replace adds a job beside that. Also skip a free key,
    # where a conflict is rare: writing its record detects one, and puts it in `contended` for the
    # next try.
    may_have_other_replace = [
        request.job
        for request in replacing
        if not holders(waiting(taken.get(request, ())))
        and (request not in free or key_gate(request.job) in contended)
    ]
    await_keys(connection, lock_keys, may_have_other_replace)
    # Then wait for other inserts of the keys whose holder this call won't lock, by inserting the
    # same keys and rolling that back.
    with_unlocked_holder = [
        request.job
        for request, others in taken.items()
        if not holders(to_change(request.job, others))
    ]
    await_keys(connection, enqueue_jobs, with_unlocked_holder)


def _become_latest(
    connection: BaseDatabaseWrapper,
    taken: Duplicates,
    recorded: set[EnqueueRequest],
    *,
    may_wait: bool,
) -> None:
    """Record the jobs that supersede their duplicates, and apply ``FULL_REPLACE`` to those."""
    superseding = [request for request in taken if supersedes(request.job, taken[request])]
    records = [
        latest_record(request, taken[request])
        for request in superseding
        if request not in recorded
    ]
    if records:
        with nullcontext() if may_wait else giving_way(connection):
            write_records(connection, records)
    for request in superseding:
        take_over(connection, request.handle, taken[request])


def change_jobs(connection: BaseDatabaseWrapper, changes: Mapping[JobId, NewJob]) -> None:
    """Give new arguments to jobs that the caller has locked."""
    changed = replace_jobs(connection, changes)
    # Claims and unblocking skip these rows while they are locked, so repeat both after the commit.
    wake_queues(connection, Counter(row.queue_name for row in changed if row.queue_name))
    unblock_after_commit(gate for row in changed for gate in row.gates)


def _find_once_none_is_claimed(
    search: _DuplicateSearch, requests: Sequence[EnqueueRequest], *, may_wait: bool
) -> Duplicates:
    """Return the requests' duplicates, once each claimed one has started or been put back."""
    if not requests:
        return {}
    while True:
        duplicates = search.find(requests)
        states = {other.state for others in duplicates.values() for other in others}
        if "claimed" not in states:
            return duplicates
        if not may_wait:
            # With busy workers, there may never be a moment when none of many jobs is claimed.
            raise ContendedKeyError
        time.sleep(_PAUSE)


def _confirm_inserted(requests: Sequence[EnqueueRequest], duplicates: Duplicates) -> None:
    """Start over if a replace couldn't insert its job, because another job has taken the key.

    A job that was inserted beside a started duplicate gets the outcome "added".
    """
    for request in requests:
        if request.job.key_policy and not request.handle.created:
            raise ContendedKeyError
        if started(duplicates.get(request, ())):
            request.resolve(request.handle.id, "added")


def _lock(connection: BaseDatabaseWrapper, duplicates: Duplicates, *, may_wait: bool) -> None:
    """Lock the duplicates that are going to change."""
    ids = [
        other.id
        for request, others in duplicates.items()
        for other in to_change(request.job, others)
    ]
    lock = wait_for_duplicates if may_wait else lock_duplicates
    if ids and len(lock(connection, ids)) < len(ids):
        raise ContendedKeyError
    # To add a job beside a holder that isn't locked, lock the key's record instead. That may mean
    # waiting, which only a call with a single key may do.
    for request, others in duplicates.items():
        job = request.job
        if holders(others) and adds(job, others) and not holders(to_change(job, others)):
            if not may_wait:
                raise ContendedKeyError
            lock_keys(connection, [job])


def _resolve(connection: BaseDatabaseWrapper, duplicates: Duplicates) -> None:
    """Replace the unstarted duplicates, and apply ``if_started`` to those that have started."""
    changes: dict[JobId, NewJob] = {}
    to_add: list[EnqueueRequest] = []
    outdated: list[Duplicate] = []
    running: list[JobId] = []
    for request, others in duplicates.items():
        job = request.job
        # Change nothing if if_started protects a duplicate, or if if_missing="skip" finds no job
        # to update.
        protected = yields_to(job, others)
        if protected or not (job.may_create or unstarted(others)):
            request.result = _leave_alone(job, protected)
            continue
        changes |= {other.id: job for other in unstarted(others)}
        outdated += [other for other in to_change(job, others) if other.id not in changes]
        if supersedes(job, others):
            running += [other.id for other in others if other.state == "running"]
        # Return an updated duplicate, unless the new job has to be inserted too.
        if not adds(job, others):
            replaced = waiting(others) or unstarted(others)
            request.resolve(replaced[0].id, "replaced")
        elif holders(others):
            # The jobs whose keys were free have been inserted already.
            to_add.append(request)
    if changes:
        change_jobs(connection, changes)
    _supersede(connection, outdated)
    _add_beside_holders(connection, to_add, duplicates)
    # Running duplicates must not be locked, so they are marked only after the commit.
    if running:
        transaction.on_commit(
            lambda: mark_superseded(connection, running), using=connection.alias, robust=True
        )


def _add_beside_holders(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest], duplicates: Duplicates
) -> None:
    """Insert jobs whose keys were taken.

    If the holder keeps the key in the unique index, the new job shares the key until the commit.
    """
    # Separate requests, because a retry after a rollback needs the jobs with their keys.
    additions = {}
    for request in requests:
        holder_keeps_key = any(
            other.state in {"running", "following"} for other in holders(duplicates[request])
        )
        additions[request] = EnqueueRequest(
            with_shared_key(request.job) if holder_keeps_key else request.job
        )
    insert_or_find(connection, list(additions.values()))
    for request, addition in additions.items():
        request.result = addition.handle
    _confirm_inserted(requests, duplicates)
    for job in job_rows(additions.values()):
        if job.shared_key:
            _take_key_after_commit(connection, job)


def _supersede(connection: BaseDatabaseWrapper, locked: Sequence[Duplicate]) -> None:
    """Take the keys from locked duplicates, and have them cancelled after the commit."""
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
                    keyless = [
                        other for other in locked if other.is_latest and not other.holds_key
                    ]
                    for latest in keyless:
                        _supersede(connection, holders(locked))
                        # Don't wait for the index: it comes before the row in the order of locks.
                        with giving_way(connection):
                            index_key(connection, latest.id)
                    return
            # A job or the key was locked. Wait for the other transaction, and try again.
            await_keys(connection, enqueue_jobs, [indexed])
            time.sleep(_PAUSE)

    transaction.on_commit(take_key, using=connection.alias, robust=True)


def _leave_alone(job: NewJob, protected: Sequence[Duplicate]) -> EnqueuedJob:
    """Return the handle for a request that changes nothing, or raise JobAlreadyStarted."""
    if not protected:
        return build_handle(JobId(0), job, "missing")
    job_id = protected[0].id
    if if_started(job) == "raise":
        raise JobAlreadyStarted(
            f"Job {job_id} ({job.job_name}) has already started, so it was not replaced.",
            job_id=job_id,
        )
    return build_handle(job_id, job, "found")


def _state_snapshot(
    duplicates: Duplicates, ignored_ids: set[JobId]
) -> set[tuple[JobId, str, bool]]:
    """Return the facts about duplicates that must not change between the two reads."""
    return {
        (other.id, other.state, other.holds_key)
        for others in duplicates.values()
        for other in others
        if other.id not in ignored_ids
    }
