"""Replace: a job that has not started gets the arguments of a new one with the same unique key.

For example, ``remind.using(replace=True).enqueue(...)`` updates a reminder that is still waiting.
If the reminder has started, then by default a new job is inserted, and supersedes the old one.
duplicates.py makes those decisions. This module locks and writes the rows, in the four steps of
``_insert_or_replace``. The terms are:

- A *request* is one job of an enqueue. To *resolve* it is to set the job that it returns.
- Its *duplicates* are the existing jobs with its key.
- The *holder* is the duplicate that has the key in the unique index. Others only *share* the key.
- A key's *record* is a row that names its latest job, which supersedes the rest.

Raising ``ContendedKeyError`` *starts over*: key_order.py rolls back and tries again, with fewer
keys if there are several. To avoid deadlocks, only an enqueue with a single key may wait for most
locks (``may_wait``). A larger one starts over instead. The locks of one key are taken in order:
first its entry in the unique index and the rows of its duplicates, and last its record.

A running duplicate is never locked, because it could not finish until the enqueue commits. So
until then, it keeps the key in the unique index.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Final

from django.db import IntegrityError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ...exceptions import JobAlreadyStarted
from ...schema.gate_names import SUPERSEDED
from ...shards import on_shard
from ...store.enqueue import NewJob, enqueue_jobs, key_gate
from ...store.execute import JobId
from ...store.keys import Duplicate, find_duplicates
from ...store.replacement import (
    index_key,
    lock_duplicates,
    mark_superseded,
    replace_jobs,
    supersede_jobs,
    wait_for_duplicates,
)
from ..enqueue_requests import EnqueueRequest, job_rows
from ..gates.after_commit import unblock_after_commit
from ..handles.enqueued import EnqueuedJob, build_handle
from ..inserting import insert_or_find, with_shared_key
from ..waking import wake_queues
from .duplicate_search import DuplicatesByRequest, DuplicateSearch
from .duplicates import (
    BEHIND_STARTED_DUPLICATE,
    RUNNING,
    duplicates_to_change,
    ever_started,
    has_conflict,
    holders,
    if_started_option,
    inserts_new_job,
    inserts_with_free_key,
    not_started,
    protected_duplicates,
    reusable,
    supersedes_duplicates,
)
from .key_order import ContendedKeyError, Writer, wait_for_keys, without_waiting
from .latest_records import latest_record, lock_records, write_records, write_records_of_new_jobs
from .succession import take_over_from_superseded

#: A worker starts or requeues a job within this time of claiming it. Until then a limit or its
#: group may still block it, or it may start after a job that is added now.
STARTS_WITHIN: Final = timedelta(seconds=1.5)

#: Seconds between polls of a job that was just claimed.
_PAUSE: Final = 0.01

#: Tries to move a key after the commit, while its jobs are locked.
_TRIES: Final = 10


def replacing_writer(connection: BaseDatabaseWrapper) -> Writer:
    """Return the writer for one enqueue. It remembers what its earlier tries have seen."""
    return partial(_insert_or_replace, search=DuplicateSearch(connection), contended_keys=set())


def _insert_or_replace(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    search: DuplicateSearch,
    contended_keys: set[str],
) -> None:
    """Write the jobs of one enqueue. Those with a key policy replace, and the rest are inserted.

    Needs an open transaction. The jobs that replace must have distinct keys. With several jobs,
    only inserts wait for other transactions, and they do so in key order. ``contended_keys`` has
    the hashes of the keys whose records may have been locked during an earlier try.

    Raises:
        JobAlreadyStarted: a duplicate has started, and the caller asked for this error.
    """
    may_wait = len(requests) == 1
    replacing = [request for request in requests if request.job.key_policy]

    # 1. Read the duplicates. A request can end up in both ``to_insert`` and ``conflicts``, as when
    # a started duplicate only shares its key.
    found = _find_once_none_is_claimed(search, replacing, may_wait=may_wait)
    to_insert = [
        request
        for request in requests
        if inserts_with_free_key(request.job, found.get(request, ()))
    ]
    conflicts = {
        request: duplicates for request, duplicates in found.items() if has_conflict(duplicates)
    }
    for request in requests:
        # With if_missing="skip", step 4 sets the result even if there is no duplicate.
        if not request.job.may_create:
            conflicts.setdefault(request, ())

    # 2. Insert the jobs whose keys are free.
    _wait_for_other_replaces(connection, replacing, set(to_insert), conflicts, contended_keys)
    _wait_for_other_inserts(connection, conflicts)
    insert_or_find(connection, to_insert)
    _confirm_inserted(to_insert, found)
    if not replacing:
        return

    # 3. Lock the duplicates and read them again. Start over if any has changed since step 1, so
    # that no job is inserted beside a duplicate that could take its arguments instead.
    _lock_conflicts(connection, conflicts, may_wait=may_wait)
    new_records = [
        latest_record(request, conflicts.get(request, ()))
        for request in to_insert
        if request.job.key_policy
    ]
    write_records_of_new_jobs(connection, new_records, contended_keys)
    inserted_ids = {request.handle.id for request in to_insert if request.handle.created}
    found_again = search.find(replacing, starts_within=STARTS_WITHIN)
    if _comparable_states(found_again, inserted_ids) != _comparable_states(found, inserted_ids):
        raise ContendedKeyError

    # 4. Update or supersede the duplicates, and record the latest job of each key.
    _change_duplicates(connection, conflicts)
    _record_latest_jobs(connection, conflicts, already_recorded=set(to_insert), may_wait=may_wait)


# Step 1: read the duplicates.


def _find_once_none_is_claimed(
    search: DuplicateSearch, requests: Sequence[EnqueueRequest], *, may_wait: bool
) -> DuplicatesByRequest:
    """Return the requests' duplicates, once each claimed one has started or been put back."""
    if not requests:
        return {}
    while True:
        found = search.find(requests, starts_within=STARTS_WITHIN)
        states = {duplicate.state for duplicates in found.values() for duplicate in duplicates}
        if "claimed" not in states:
            return found
        if not may_wait:
            # With busy workers, there may never be a moment when none of many jobs is claimed.
            raise ContendedKeyError
        time.sleep(_PAUSE)


# Step 2: wait for open transactions that may be adding a duplicate, and insert.


def _wait_for_other_replaces(
    connection: BaseDatabaseWrapper,
    replacing: Sequence[EnqueueRequest],
    to_insert: set[EnqueueRequest],
    conflicts: DuplicatesByRequest,
    contended_keys: set[str],
) -> None:
    """Wait for open replaces of the same keys, by briefly locking the keys' records."""
    jobs = []
    for request in replacing:
        # No replace adds a job beside a holder that can take its arguments.
        if holders(reusable(conflicts.get(request, ()))):
            continue
        # A free key is rarely contended. If it is, step 3 notices, and the next try waits here.
        if request in to_insert and key_gate(request.job) not in contended_keys:
            continue
        jobs.append(request.job)
    wait_for_keys(connection, lock_records, jobs)


def _wait_for_other_inserts(
    connection: BaseDatabaseWrapper, conflicts: DuplicatesByRequest
) -> None:
    """Wait for open inserts of the keys whose holders step 3 won't lock.

    This inserts the same keys, and rolls that back.
    """
    jobs = [
        request.job
        for request, duplicates in conflicts.items()
        if not _locks_holder(request.job, duplicates)
    ]
    wait_for_keys(connection, enqueue_jobs, jobs)


def _confirm_inserted(requests: Sequence[EnqueueRequest], found: DuplicatesByRequest) -> None:
    """Start over if a replace couldn't insert its job, because another job has taken the key.

    A job that was inserted beside a started duplicate gets the outcome "added".
    """
    for request in requests:
        if request.job.key_policy and not request.handle.created:
            raise ContendedKeyError
        if ever_started(found.get(request, ())):
            request.resolve(request.handle.id, "added")


# Step 3: lock the duplicates, and check that they haven't changed.


def _lock_conflicts(
    connection: BaseDatabaseWrapper, conflicts: DuplicatesByRequest, *, may_wait: bool
) -> None:
    """Lock the duplicates that are going to change, or start over."""
    ids = []
    for request, duplicates in conflicts.items():
        ids += [duplicate.id for duplicate in duplicates_to_change(request.job, duplicates)]
    if ids:
        lock = wait_for_duplicates if may_wait else lock_duplicates
        locked_ids = lock(connection, ids)
        if len(locked_ids) < len(ids):
            raise ContendedKeyError
    # To add a job beside a holder that isn't locked, lock the key's record instead.
    for request, duplicates in conflicts.items():
        job = request.job
        has_unlocked_holder = holders(duplicates) and not _locks_holder(job, duplicates)
        if has_unlocked_holder and inserts_new_job(job, duplicates):
            if not may_wait:
                raise ContendedKeyError
            lock_records(connection, [job])


def _locks_holder(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether the key has a holder whose row this enqueue locks and changes."""
    return bool(holders(duplicates_to_change(job, duplicates)))


def _comparable_states(
    found: DuplicatesByRequest, ignored_ids: set[JobId]
) -> set[tuple[JobId, str, bool]]:
    """Return the facts about duplicates that must not change between the two reads."""
    return {
        (duplicate.id, duplicate.state, duplicate.holds_key)
        for duplicates in found.values()
        for duplicate in duplicates
        if duplicate.id not in ignored_ids
    }


# Step 4: change the duplicates.


def _change_duplicates(connection: BaseDatabaseWrapper, conflicts: DuplicatesByRequest) -> None:
    """Update the duplicates that haven't started, and apply ``if_started`` to the others."""
    to_update: dict[JobId, NewJob] = {}
    to_supersede: list[Duplicate] = []
    to_add: list[EnqueueRequest] = []
    running_ids: list[JobId] = []
    for request, duplicates in conflicts.items():
        job = request.job
        # Change nothing if if_started protects a duplicate, or if if_missing="skip" finds no job
        # to update.
        protected = protected_duplicates(job, duplicates)
        is_missing = not job.may_create and not not_started(duplicates)
        if protected or is_missing:
            request.result = _result_without_change(job, protected)
            continue
        to_update |= {duplicate.id: job for duplicate in not_started(duplicates)}
        to_supersede += [
            duplicate
            for duplicate in duplicates_to_change(job, duplicates)
            if duplicate.id not in to_update
        ]
        if supersedes_duplicates(job, duplicates):
            running_ids += [duplicate.id for duplicate in duplicates if duplicate.state == RUNNING]
        if not inserts_new_job(job, duplicates):
            updated = reusable(duplicates) or not_started(duplicates)
            request.resolve(updated[0].id, "replaced")
        elif holders(duplicates):
            # Without a holder, the key was free, and step 2 has inserted the job.
            to_add.append(request)

    if to_update:
        replace_arguments(connection, to_update)
    _supersede(connection, to_supersede)
    _add_beside_holders(connection, to_add, conflicts)
    # Running duplicates must not be locked, so they are marked only after the commit.
    if running_ids:
        transaction.on_commit(
            lambda: mark_superseded(connection, running_ids), using=connection.alias, robust=True
        )


def _result_without_change(job: NewJob, protected: Sequence[Duplicate]) -> EnqueuedJob:
    """Return the handle for a request that changes nothing, or raise JobAlreadyStarted."""
    if not protected:
        return build_handle(JobId(0), job, "missing")
    job_id = protected[0].id
    if if_started_option(job) == "raise":
        raise JobAlreadyStarted(
            f"Job {job_id} ({job.job_name}) has already started, so it was not replaced.",
            job_id=job_id,
        )
    return build_handle(job_id, job, "found")


def replace_arguments(connection: BaseDatabaseWrapper, changes: Mapping[JobId, NewJob]) -> None:
    """Give new arguments to jobs that the caller has locked."""
    changed = replace_jobs(connection, changes)
    # Claims and unblocking skip these rows while they are locked, so repeat both after the commit.
    wake_queues(connection, Counter(row.queue_name for row in changed if row.queue_name))
    unblock_after_commit(gate for row in changed for gate in row.gates)


def _supersede(connection: BaseDatabaseWrapper, locked: Sequence[Duplicate]) -> None:
    """Take the keys from locked duplicates, and have them cancelled after the commit."""
    if locked:
        supersede_jobs(connection, [other.id for other in locked])
        unblock_after_commit([SUPERSEDED])


def _add_beside_holders(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    conflicts: DuplicatesByRequest,
) -> None:
    """Insert jobs whose keys had a holder.

    If the holder keeps the key in the unique index, the new job shares the key until the commit.
    """
    # Insert copies of the requests, because a retry after a rollback needs the unchanged jobs.
    copies = {}
    for request in requests:
        holder_keeps_key = any(
            holder.state in {RUNNING, BEHIND_STARTED_DUPLICATE}
            for holder in holders(conflicts[request])
        )
        job = with_shared_key(request.job) if holder_keeps_key else request.job
        copies[request] = EnqueueRequest(job)
    insert_or_find(connection, list(copies.values()))
    for request, copy in copies.items():
        request.result = copy.handle
    _confirm_inserted(requests, conflicts)
    for job in job_rows(copies.values()):
        if job.shared_key:
            _take_key_after_commit(connection, job)


def _record_latest_jobs(
    connection: BaseDatabaseWrapper,
    conflicts: DuplicatesByRequest,
    *,
    already_recorded: set[EnqueueRequest],
    may_wait: bool,
) -> None:
    """Record the jobs that supersede their duplicates, and apply ``FULL_REPLACE`` to those."""
    superseding = [
        request for request in conflicts if supersedes_duplicates(request.job, conflicts[request])
    ]
    records = [
        latest_record(request, conflicts[request])
        for request in superseding
        if request not in already_recorded
    ]
    if records:
        with nullcontext() if may_wait else without_waiting(connection):
            write_records(connection, records)
    for request in superseding:
        take_over_from_superseded(connection, request.handle, conflicts[request])


# After the commit: move a shared key into the unique index.


def _take_key_after_commit(connection: BaseDatabaseWrapper, job: NewJob) -> None:
    """Move a key in the unique index to the latest job, where ``pgjobs_enqueue()`` looks for it.

    If the running job has finished meanwhile, an enqueue that couldn't see the uncommitted job may
    have taken the key. Its job is superseded too.
    """
    job_with_indexed_key = replace(job, id=None, idempotency_key=job.shared_key)

    def take_key() -> None:
        for _ in range(_TRIES):
            with (
                on_shard(connection.alias),
                suppress(IntegrityError, ContendedKeyError),
                transaction.atomic(using=connection.alias),
            ):
                if _move_key_to_latest(connection, job):
                    return
            # A job or the key was locked. Wait for the other transaction, and try again.
            wait_for_keys(connection, enqueue_jobs, [job_with_indexed_key])
            time.sleep(_PAUSE)

    transaction.on_commit(take_key, using=connection.alias, robust=True)


def _move_key_to_latest(connection: BaseDatabaseWrapper, job: NewJob) -> bool:
    """Move a key from its holder to its latest job. Return False if either can't be locked."""
    find = partial(find_duplicates, connection, [job], starts_within=timedelta(0), own_id=None)
    ids = [duplicate.id for duplicate in find() if duplicate.holds_key or duplicate.is_latest]
    if len(lock_duplicates(connection, ids)) != len(ids):
        return False
    # Read them again, now that they can't change.
    locked = [duplicate for duplicate in find() if duplicate.id in ids]
    for duplicate in locked:
        if duplicate.is_latest and not duplicate.holds_key:
            _supersede(connection, holders(locked))
            # Don't wait for the index: it comes before the row in the order of locks.
            with without_waiting(connection):
                index_key(connection, duplicate.id)
    return True
