"""Enqueue unique jobs that have a key policy: throttle (``unique_for``), debounce or replace.

A job's *key* is its ``idempotency_key``, which may be derived from its ``unique_by`` arguments. By
default, an enqueue whose key is taken returns the unfinished job that has it. A *key policy*
changes that. ``make_unique`` sets both while a job's row is built. ``write_by_policy`` then passes
each *request*, which is one job of an enqueue, to the function for its policy.

A job that waits for other jobs, its *parents*, is a duplicate only of one with the same parents.
Its ``idempotency_key`` therefore includes them, as in "report-7 after success:41". The plain key
is kept as ``shared_key``, outside the unique index.
"""

from __future__ import annotations

import logging
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import replace

from django.db.backends.base.base import BaseDatabaseWrapper

from ...definitions.definition import JobDefinition
from ...definitions.gates.keys import shortened
from ...exceptions import InvalidOption
from ...handler.reruns import meta_with_requested_start
from ...store.enqueue import KeyPolicy, NewJob
from ...store.gates.dependencies import Dependency
from ...store.keys.unique_keys import lock_debounced, share_keys
from ..enqueue_requests import EnqueueRequest, at_position, job_rows, unresolved
from ..guards.unapplied import warn_if_replace_ignored_options, warn_unapplied
from ..inserting import insert_or_find, protect_returned_jobs, with_shared_key
from ..meta import meta_for_replacement
from ..options import EnqueueOptions
from .former_names import lookups_for_all_names
from .hidden_duplicates import check_for_hidden_duplicates
from .key_order import in_key_order
from .relative_expiry import meta_with_expiry
from .replacement import replace_arguments, replacing_writer
from .throttle import enqueue_throttled

logger = logging.getLogger("django_pgjobs")


def make_unique(job: NewJob, definition: JobDefinition, options: EnqueueOptions) -> None:
    """Set a job's key from its arguments, along with its key policy and debounce delay.

    Raises:
        InvalidOption: the job cannot replace another one, or cannot have a key.
    """
    job.idempotency_key = options.key or definition.derive_unique_key(job.payload)
    job.key_policy = definition.key_policy
    if options.dependencies:
        # An explicit key is kept as it is, whatever the job waits for.
        if not options.key:
            _add_parents_to_key(job, job.dependencies)
        elif job.is_debounced:
            raise InvalidOption(
                f"{definition.name} has debounce, which doesn't apply to a job that waits for "
                "others. Pass either unique_key or after, not both."
            )
        return
    if options.delay is None and options.at is None:
        job.delay = definition.debounce
    if options.replace:
        job.key_policy = _replace_policy(job, definition, options)


def _replace_policy(job: NewJob, definition: JobDefinition, options: EnqueueOptions) -> KeyPolicy:
    """Return the key policy for ``using(replace=True)``, or raise InvalidOption."""
    policy = definition.key_policy
    if job.idempotency_key is None:
        raise InvalidOption(
            f"replace needs a key to find the job by: declare {definition.name} with unique_by, "
            "or also pass unique_key."
        )
    if policy and policy.period:
        raise InvalidOption(
            f"{definition.name} has unique_for, so it can't be replaced: the job that holds the "
            "key may have finished."
        )
    if policy and (options.if_started or options.if_missing):
        raise InvalidOption(
            f"{definition.name} is debounced, so a job that has started is always followed by "
            "another one. Remove if_started and if_missing."
        )
    return replace(
        policy or KeyPolicy(),
        replaces=True,
        postpones=False,
        at_most=None,
        # if_missing="skip" never inserts a job, so it implies if_started="skip".
        if_started=options.if_started or options.if_missing or "enqueue",
        may_create=options.if_missing != "skip",
        sets_time=options.at is not None or options.delay is not None,
        sets_expiry=options.expires is not None,
    )


def as_batch_callback(job: NewJob, batch: Dependency, member_ids: Iterable[int]) -> NewJob:
    """Return a copy of a job that waits for a batch.

    For its unique key, two batches with the same members count as the same parent.

    Raises:
        InvalidOption: the job may only change another one.
    """
    if not job.may_create:
        raise InvalidOption(f"{job.job_name} has if_missing='skip', so it can't be a callback.")
    # Debounce sets ``replaces`` too, but only using(replace=True) sets it without ``postpones``.
    if job.key_policy and job.key_policy.replaces and not job.key_policy.postpones:
        warn_unapplied(job.job_name, "replace", "A batch's callback replaces no other job.")
    passed_options = job.given or ()
    if job.is_debounced and "unique_key" in passed_options:
        warn_unapplied(job.job_name, "unique_key", "A debounced callback is always written.")
    callback = replace(job, dependencies=(*job.dependencies, batch))
    callback.may_be_next_run = False
    callback.may_repeat_caller = False
    if job.idempotency_key:
        members = [replace(batch, parent_id=member_id) for member_id in member_ids]
        # An empty batch is identified by its own id.
        batch_parents = members or [batch]
        _add_parents_to_key(callback, [*job.dependencies, *batch_parents])
    return callback


def _add_parents_to_key(job: NewJob, parents: Sequence[Dependency]) -> None:
    """Make a job a duplicate only of one with the same parents, unless it has ``unique_for``.

    Any other job might run too early for it, or be cancelled by a parent that it doesn't have.
    """
    if job.is_debounced:
        # Debounce doesn't apply to a job that waits for others, so it is an ordinary job.
        job.idempotency_key = None
        job.key_policy = None
        return
    if is_throttled(job, parents):
        # With unique_for, it keeps its plain key.
        return
    is_fallback_with_unique_for = is_throttled(job)
    if is_fallback_with_unique_for:
        logger.warning(
            "unique_for is not applied to %s as a fallback, because one that is never needed "
            "would suppress the others. To apply it, pass after_failed with a unique_key.",
            job.job_name,
        )
    job.shared_key = job.shared_key or job.idempotency_key
    job.key_policy = None
    conditions = ",".join(sorted({f"{parent.wants}:{parent.parent_id}" for parent in parents}))
    job.idempotency_key = shortened(f"{job.shared_key} after {conditions}")


def is_throttled(job: NewJob, parents: Sequence[Dependency] = ()) -> bool:
    """Return whether a job has ``unique_for``, and isn't a fallback of these parents.

    A fallback runs only if a parent fails, and is never throttled.
    """
    is_fallback = any(parent.wants == "failure" for parent in parents)
    return bool(job.key_policy and job.key_policy.period) and not is_fallback


def is_explicit_replace(job: NewJob) -> bool:
    """Return whether a job was enqueued with ``replace=True``, and isn't debounced."""
    return job.key_policy is not None and job.key_policy.replaces and not job.is_debounced


def write_by_policy(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Insert jobs, some of which have a key policy or share a key, in the open transaction.

    Every call takes the kinds of keys in the same order, and each kind in key order.

    Raises:
        EnqueueError: a key is taken but its holder was never found, or a job has already started.
    """
    merged = _merge_by_key(requests)
    distinct = list(dict.fromkeys(merged.values()))
    check_for_hidden_duplicates(
        connection, [job for job in job_rows(distinct) if is_explicit_replace(job)]
    )

    dependents = []
    debounced = []
    throttled = []
    plain_or_replacing = []
    for request in distinct:
        if request.job.shared_key:
            # Its key includes its parents.
            dependents.append(request)
        elif request.job.is_debounced:
            debounced.append(request)
        elif is_throttled(request.job):
            throttled.append(request)
        else:
            plain_or_replacing.append(request)

    # Dependents come first, so that a job that replaces finds them.
    in_key_order(connection, dependents, insert_or_find)
    in_key_order(connection, plain_or_replacing, replacing_writer(connection))
    enqueue_throttled(connection, throttled)
    _enqueue_debounced(connection, debounced)

    replacing = [request for request in plain_or_replacing if request.job.key_policy]
    protect_returned_jobs(connection, replacing + debounced)
    _copy_results_back(merged)
    warn_if_replace_ignored_options(connection, requests)


def _merge_by_key(requests: Sequence[EnqueueRequest]) -> dict[EnqueueRequest, EnqueueRequest]:
    """Map each request to a merged one, which has the effect of all requests with that key."""
    by_key: dict[Hashable, EnqueueRequest] = {}
    merged = {}
    for request in requests:
        # ``identity`` is the tenant, name and key. A job without a key is merged with no other.
        key = request.job.identity or request
        if key in by_key and not _may_get_other_job(by_key[key].job, request.job):
            by_key[key].job = _merge(by_key[key].job, request.job)
        else:
            by_key[key] = EnqueueRequest(request.job)
        merged[request] = by_key[key]
    return merged


def _may_get_other_job(first: NewJob, later: NewJob) -> bool:
    """Return whether a throttled job has a parent that keeps it from standing for a later one."""
    if not (first.dependencies and is_throttled(later)):
        return False
    has_other_parents = not set(first.dependencies) <= set(later.dependencies)
    return has_other_parents and not (first.is_reservation or later.is_reservation)


def _merge(first: NewJob, later: NewJob) -> NewJob:
    """Return one job that has the effect of enqueueing two with the same key."""
    if first.may_create != later.may_create:
        raise InvalidOption(
            f"Two jobs of {first.job_name} have the same key, but only one has if_missing='skip'. "
            "Enqueue them in separate calls."
        )
    if later.key_policy is None or not later.key_policy.replaces:
        return first
    if later.sets_time:
        first = replace(first, scheduled_at=later.scheduled_at, delay=later.delay)
    if later.sets_expiry:
        first = replace(first, expires_at=later.expires_at, expires_in=later.expires_in)
    # Keep the first request's policy, and so its if_started, unless that is "skip" or the later
    # request is debounced.
    policy = first.key_policy
    is_later_debounced = later.key_policy.postpones
    if policy is None or policy.if_started == "skip" or is_later_debounced:
        policy = later.key_policy
    # The meta records the requested time and describes the payload, so take both from ``later``.
    meta = meta_with_requested_start(first.meta, later.scheduled_at)
    meta = meta_with_expiry(meta, first.expires_in)
    return replace(
        first,
        payload=later.payload,
        payload_version=later.payload_version,
        meta=meta_for_replacement(meta, later.meta),
        group_key=later.group_key or first.group_key,
        key_policy=replace(
            policy,
            sets_time=first.sets_time or later.sets_time,
            sets_expiry=first.sets_expiry or later.sets_expiry,
        ),
    )


def _copy_results_back(merged: dict[EnqueueRequest, EnqueueRequest]) -> None:
    """Resolve the requests that were merged. Only the first with a key has created its job."""
    seen: set[EnqueueRequest] = set()
    for request, written in merged.items():
        handle = written.handle
        policy = request.job.key_policy
        is_first = written not in seen
        seen.add(written)
        if (is_first and handle.created) or handle.outcome == "missing":
            request.result = handle
        elif policy and policy.replaces and handle.outcome != "found":
            request.resolve(handle.id, "replaced")
        else:
            request.resolve(handle.id, "found")


def _enqueue_debounced(
    connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]
) -> None:
    """Update the waiting jobs and insert the rest. The requests' keys must be distinct.

    This never waits for another transaction. If the waiting job is locked, a second job is
    inserted, so there may be an extra run but never a missed one. The statement ``replace_jobs``
    computes the new start time, in ``store/keys/replacement.sql``.

    Needs an open transaction. The caller then assigns the jobs their positions in their groups.
    """
    if not requests:
        return
    # Lock the waiting job of each key, under the job's current and former names, and update it.
    lookups = lookups_for_all_names(requests)
    locked = lock_debounced(connection, [lookup.job for lookup in lookups])
    changes = {}
    for position, job_id in locked.items():
        lookup = at_position(lookups, position)
        lookup.request.resolve(job_id, "replaced")
        changes[job_id] = lookup.job
    if changes:
        replace_arguments(connection, changes)
        # Record their keys outside the unique index, as for the new jobs below.
        share_keys(connection, changes)

    to_insert = unresolved(requests)
    for request in to_insert:
        # The key stays out of the unique index, because a running or locked job may have it too.
        request.job = with_shared_key(request.job)
    insert_or_find(connection, to_insert)
