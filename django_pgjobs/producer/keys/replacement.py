"""Replace: a job that has not started gets the arguments of a new one with the same unique key.

For example, ``remind.using(replace=True).enqueue(...)`` updates a reminder that is still waiting.
If the reminder has started, then by default a new job is inserted, and supersedes the old one.
duplicates.py makes those decisions. This module locks and writes the rows, in the four steps of
``_insert_or_replace``, which unique.py gets from ``replacing_writer``. The terms are:

- A *request* is one job of an enqueue. To *resolve* it is to set the job that it returns.
- Its *duplicates* are the existing jobs with its key. It has a *conflict* if one of them holds the
  key, has started, or can take its arguments, so that a plain insert isn't enough.
- The *holder* is the duplicate that has the key in the unique index. The index allows only one, so
  any others store the key elsewhere. They *share* the key.
- A key's *record* is a row that names its latest job, which supersedes the rest.

The duplicates are read first and locked later, so they may change in between. The enqueue then
raises ``ContendedKeyError`` to *start over*: key_order.py rolls back and tries again, with fewer
keys if there are several.

Two rules prevent deadlocks. Only an enqueue with a single key may wait for most locks
(``may_wait``), and a larger one starts over instead. And the locks of one key are taken in order:
first its entry in the unique index and the rows of its duplicates, and last its record.

A running duplicate is never locked, because it could not finish until the enqueue commits. So it
remains the holder until then, and the new job shares the key. After the commit, the key moves to
the new job.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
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
from ...store.keys.replacement import (
    index_key,
    lock_duplicates,
    mark_superseded,
    replace_jobs,
    supersede_jobs,
    wait_for_duplicates,
)
from ...store.keys.unique_keys import Duplicate, find_duplicates
from ..enqueue_requests import EnqueueRequest, job_rows
from ..gates.after_commit import unblock_after_commit
from ..handles.enqueued import EnqueuedJob, build_handle
from ..inserting import insert_or_find, with_shared_key
from ..waking import wake_queues
from .doomed_holders import free_doomed_duplicates
from .duplicate_search import DuplicatesByRequest, DuplicateSearch
from .duplicates import (
    BEHIND_STARTED_DUPLICATE,
    RUNNING,
    duplicates_to_change,
    ever_started,
    has_conflict,
    if_started_option,
    inserts_new_job,
    inserts_with_free_key,
    not_started,
    protected_duplicates,
    reusable,
    select_holders,
    supersedes_duplicates,
)
from .key_order import ContendedKeyError, Writer, wait_for_keys, without_waiting
from .latest_records import latest_record, lock_records, write_records, write_records_of_new_jobs
from .succession import take_over_from_superseded

#: A worker starts or requeues a job within this time of claiming it. Until then a limit or its
#: group may still block it, or it may start after a job that is added now.
STARTS_WITHIN: Final = timedelta(seconds=1.5)

#: Seconds between reads of a job that was just claimed, and between tries to move a key.
_POLL_SECONDS: Final = 0.01

#: Tries to move a key after the commit, while its jobs are locked.
_TRIES_TO_MOVE_KEY: Final = 10


def replacing_writer(connection: BaseDatabaseWrapper) -> Writer:
    """Return the function that ``in_key_order`` calls for each try of one enqueue.

    Its ``search`` and ``contended_keys`` remember what the earlier tries have seen.
    """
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

    # 1. Read the duplicates. A request can be both in ``to_insert`` and in ``conflicts``. For
    # example, a started duplicate that only shares the key leaves the key free, but must still be
    # superseded.
    found = _find_once_none_is_claimed(search, replacing, may_wait=may_wait)
    if free_doomed_duplicates(connection, found, may_wait=may_wait):
        found = _find_once_none_is_claimed(search, replacing, may_wait=may_wait)
    to_insert = [
        request
        for request in requests
        if inserts_with_free_key(request.job, found.get(request, ()))
    ]
    conflicts = _select_conflicts(requests, found)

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
    found_again = search.find(replacing, starts_within=STARTS_WITHIN)
    _start_over_if_changed(found, found_again, inserted=to_insert)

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
        time.sleep(_POLL_SECONDS)


def _select_conflicts(
    requests: Sequence[EnqueueRequest], found: DuplicatesByRequest
) -> DuplicatesByRequest:
    """Return the requests that step 4 has to handle, each with its duplicates."""
    conflicts = {
        request: duplicates for request, duplicates in found.items() if has_conflict(duplicates)
    }
    for request in requests:
        # A job with if_missing="skip" is never inserted. Without a duplicate, it gets the outcome
        # "missing" in step 4.
        if not request.job.may_create:
            conflicts.setdefault(request, ())
    return conflicts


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
        # If the holder can take new arguments, another replace would update it instead of adding a
        # job, so there is no new job to wait for.
        reusable_duplicates = reusable(conflicts.get(request, ()))
        if select_holders(reusable_duplicates):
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
        has_unlocked_holder = select_holders(duplicates) and not _locks_holder(job, duplicates)
        if has_unlocked_holder and inserts_new_job(job, duplicates):
            if not may_wait:
                raise ContendedKeyError
            lock_records(connection, [job])


def _locks_holder(job: NewJob, duplicates: Sequence[Duplicate]) -> bool:
    """Return whether the key has a holder whose row this enqueue locks and changes."""
    return bool(select_holders(duplicates_to_change(job, duplicates)))


def _start_over_if_changed(
    before: DuplicatesByRequest, after: DuplicatesByRequest, *, inserted: Sequence[EnqueueRequest]
) -> None:
    """Start over if a duplicate has appeared, gone or changed between two reads."""
    # The second read also finds the jobs that step 2 has inserted.
    own_ids = {request.handle.id for request in inserted if request.handle.created}

    def summarize(found: DuplicatesByRequest) -> set[tuple[JobId, str, bool]]:
        return {
            (duplicate.id, duplicate.state, duplicate.holds_key)
            for duplicates in found.values()
            for duplicate in duplicates
            if duplicate.id not in own_ids
        }

    if summarize(after) != summarize(before):
        raise ContendedKeyError


# Step 4: change the duplicates.


@dataclass(slots=True)
class _Changes:
    """The writes of step 4. They are collected first, so that each kind is written together."""

    #: The duplicates that haven't started, each with the job whose arguments it gets.
    to_update: dict[JobId, NewJob] = field(default_factory=dict)
    #: The locked duplicates that are superseded now.
    to_supersede: list[Duplicate] = field(default_factory=list)
    #: The running duplicates. They must not be locked, so they are marked only after the commit.
    running_ids: list[JobId] = field(default_factory=list)
    #: The requests whose jobs are inserted although their keys have holders.
    to_add: list[EnqueueRequest] = field(default_factory=list)


def _change_duplicates(connection: BaseDatabaseWrapper, conflicts: DuplicatesByRequest) -> None:
    """Update the duplicates that haven't started, and apply ``if_started`` to the others."""
    changes = _Changes()
    for request, duplicates in conflicts.items():
        _plan_changes(changes, request, duplicates)

    if changes.to_update:
        replace_arguments(connection, changes.to_update)
    _supersede(connection, changes.to_supersede)
    _add_beside_holders(connection, changes.to_add, conflicts)
    if running_ids := changes.running_ids:
        transaction.on_commit(
            lambda: mark_superseded(connection, running_ids), using=connection.alias, robust=True
        )


def _plan_changes(
    changes: _Changes, request: EnqueueRequest, duplicates: Sequence[Duplicate]
) -> None:
    """Add the writes of one request to ``changes``. Resolve it unless it inserts a job."""
    job = request.job
    updatable = not_started(duplicates)

    # Change nothing if if_started protects a started duplicate, or if if_missing="skip" finds no
    # job to update.
    protected = protected_duplicates(job, duplicates)
    is_missing = not job.may_create and not updatable
    if protected or is_missing:
        request.result = _result_without_change(job, protected)
        return

    # Decide what becomes of the duplicates.
    for duplicate in updatable:
        changes.to_update[duplicate.id] = job
    for duplicate in duplicates_to_change(job, duplicates):
        if duplicate.id not in changes.to_update:
            changes.to_supersede.append(duplicate)
    if supersedes_duplicates(job, duplicates):
        running = [duplicate for duplicate in duplicates if duplicate.state == RUNNING]
        changes.running_ids += [duplicate.id for duplicate in running]

    # Decide what becomes of the new job.
    if not inserts_new_job(job, duplicates):
        # Return an updated duplicate, preferably one that doesn't wait for a started one.
        candidates = reusable(duplicates) or updatable
        request.resolve(candidates[0].id, "replaced")
    elif select_holders(duplicates):
        changes.to_add.append(request)
    # Otherwise the key was free, and step 2 has inserted the job.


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
        supersede_jobs(connection, [duplicate.id for duplicate in locked])
        unblock_after_commit([SUPERSEDED])


def _add_beside_holders(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    conflicts: DuplicatesByRequest,
) -> None:
    """Insert jobs whose keys had a holder.

    Usually ``_supersede`` has just freed the key. But a holder that is running, or that waits for
    a started duplicate, still has it. The new job then shares the key until the commit.
    """
    # Insert copies of the requests, because a retry after a rollback needs the unchanged jobs.
    copies = {}
    for request in requests:
        holder_keeps_key = any(
            holder.state in {RUNNING, BEHIND_STARTED_DUPLICATE}
            for holder in select_holders(conflicts[request])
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
    """Write the records of the jobs that supersede their duplicates, and let them take over.

    ``already_recorded`` has the requests whose records step 3 has written.
    """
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
    """After the commit, move the key that ``job`` shares into the unique index.

    The SQL function ``pgjobs_enqueue()`` looks for it there. If the running holder has finished
    meanwhile, an enqueue that couldn't see our uncommitted job may have taken the key. Its job is
    superseded too.
    """
    job_with_indexed_key = replace(job, id=None, idempotency_key=job.shared_key)

    def take_key() -> None:
        for _ in range(_TRIES_TO_MOVE_KEY):
            with (
                on_shard(connection.alias),
                suppress(IntegrityError, ContendedKeyError),
                transaction.atomic(using=connection.alias),
            ):
                if _move_key_to_latest(connection, job):
                    return
            # A job or the key was locked. Wait for the other transaction, and try again.
            wait_for_keys(connection, enqueue_jobs, [job_with_indexed_key])
            time.sleep(_POLL_SECONDS)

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
            _supersede(connection, select_holders(locked))
            # Don't wait for the index: it comes before the row in the order of locks.
            with without_waiting(connection):
                index_key(connection, duplicate.id)
    return True
