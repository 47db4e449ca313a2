"""Redrive (manually retry) dead and cancelled jobs, along with the jobs that depend on them.

A job *comes back* when a redrive moves it from the history to the unfinished jobs. A dependent
that was cancelled because its parent failed comes back with that parent, and waits for it again.

A job can't come back while another job holds its idempotency key, or while one of its fallbacks is
under way. Such a job is reported, and the others come back without it.

``redrive`` does the work for a list of ids. ``redrive_matching`` and ``iter_redrives`` call it for
each batch of the jobs that match a filter.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple, Self

from django.db import DatabaseError, transaction
from psycopg.errors import LockNotAvailable, UniqueViolation

from ... import signals
from ...conf import get_connection
from ...exceptions import DependencyNotMet
from ...handler.context import running_job
from ...handler.errors import class_path
from ...parsing import plain
from ...producer.gates.after_commit import unblock_after_commit
from ...producer.keys.former_names import job_aliases_json
from ...producer.waking import wake_queues
from ...schema.gate_names import JOB
from ...states import EndReason
from ...store.execute import JobId
from ...store.gates.admission import assign_positions, delete_positions
from ...store.gates.dependencies import (
    find_dependents,
    find_unmet,
    hold_dependents,
    hold_jobs,
    lock_cancellations,
    lock_fallbacks,
)
from ...store.gates.hooks import withdraw_hooks
from ...store.operations.administer import Cause, cancel_jobs, limit_lock_wait
from ...store.operations.redrives import RedrivenJob, redrive_jobs
from ..access.actors import Actor, require
from ..access.audit import record_jobs
from ..all_shards import on_shards_of_jobs
from ..filters import RedriveFilter, UnsuccessfulFilter, require_selection
from .batches import resume_batches
from .reasons import check_reason
from .results import Result
from .selection import BATCH, find_batches, ids_in_tenant_scope, throttled, validate_job_ids

REDRIVE_JOB: Final = "django_pgjobs.redrive_job"

#: The maximum number of dependents that one redrive restores. The rest can be redriven directly.
MAX_DEPENDENTS: Final = 10_000

#: How long a redrive waits for a transaction that is enqueueing a job with the same key.
_LOCK_TIMEOUT: Final = "250ms"

_UNNEEDED_ERROR_CLASS: Final = class_path(DependencyNotMet())


@dataclass(frozen=True, slots=True)
class Redrive(Result):
    """The result of redriving jobs, as lists of job ids.

    Attributes:
        redriven: jobs that are pending again.
        dependents: jobs that never ran because they depend on these, and now wait for them again.
        conflicting: jobs, including dependents, left unchanged because another job holds their
            idempotency key: an unfinished job, or a completed one during its ``unique_for``.
        skipped: jobs that are neither dead nor cancelled, don't exist, are locked, were erased,
            have a fallback that is under way or locked, or were cancelled because of a dependency
            that is still not met. Includes dependents that could not come back.
    """

    redriven: list[JobId]
    dependents: list[JobId]
    conflicting: list[JobId]
    skipped: list[JobId]

    @classmethod
    def sum(cls, parts: Iterable[Self]) -> Self:
        """Combine the results of several batches."""
        # A dataclass with slots is a new class, which a bare super() doesn't know.
        total = super(Redrive, cls).sum(parts)
        # A dependent that came back with its parent is no longer dead or cancelled, so a later
        # batch reports it as skipped.
        returned = {*total.redriven, *total.dependents}
        total.skipped[:] = [job_id for job_id in total.skipped if job_id not in returned]
        return total


@on_shards_of_jobs
def redrive(actor: Actor, ids: Iterable[int], *, reason: str = "") -> Redrive:
    """Make dead and cancelled jobs pending again, with a full set of attempts.

    Dependent jobs that never ran because of them are restored too, with their start time and
    expiry, and wait for them again. So do the jobs that their failure has unblocked, unless those
    are under way. A job that never started keeps a start time that is still in the future.
    Redriving a member of a cancelled batch lets that batch run jobs again. An ``on_failure`` hook
    is cancelled, unless it is under way.

    Raises:
        PermissionRequired: the actor may not redrive jobs.
        OperationError: an id isn't a positive integer, or the reason is invalid.
    """
    require(actor, REDRIVE_JOB)
    check_reason(reason)
    job_ids = validate_job_ids(ids)
    with transaction.atomic(using=get_connection().alias):
        # Until the commit, keep other sessions from cancelling these jobs' dependents.
        lock_cancellations(get_connection())
        allowed_ids = ids_in_tenant_scope(actor, job_ids)
        # Skip the jobs that have a failed parent, because they would only be cancelled again. They
        # can still come back below, as dependents of a redriven job.
        with_failed_parent = find_unmet(get_connection(), allowed_ids)
        tried = _try_to_redrive(
            [job_id for job_id in allowed_ids if job_id not in with_failed_parent]
        )
        redriven = [job for job in tried if job.is_redriven]

        # Before the dependents come back, block the redriven jobs that have parents and have not
        # run. Those may never run, so they must not take a unique key that a dependent needs.
        gates = hold_jobs(get_connection(), [job.id for job in redriven if not job.has_run])
        dependents = _redrive_dependents([job.id for job in redriven])
        all_restored = redriven + dependents.restored
        restored_ids = [job.id for job in all_restored]
        gates += cancel_waiting_hooks(restored_ids)
        _move_to_end_of_groups(restored_ids)
        gates += _block_until_parents_finish(restored_ids)

        # A job that the caller selected counts as redriven, even if it came back as a dependent.
        selected_dependents = [job for job in dependents.restored if job.id in with_failed_parent]
        selected = redriven + selected_dependents
        # Undo the cancellation of the selected jobs' batches. If a member merely comes back with
        # its parent, its batch stays cancelled.
        resume_batches(selected)
        # Check the gates after the commit, which unblocks the jobs that may run.
        unblock_after_commit(gates)
        wake_queues(get_connection(), Counter(job.queue_name for job in redriven))
        record_jobs(actor, "redrive jobs", all_restored, reason)

    conflicting_ids = dependents.conflicting_ids + [job.id for job in tried if not job.is_redriven]
    # Every other job that was selected, or that is a dependent, counts as skipped.
    reported_ids = {*restored_ids, *conflicting_ids}
    considered_ids = dict.fromkeys([*job_ids, *dependents.unrestored_ids])
    return Redrive(
        redriven=[job.id for job in selected],
        dependents=[job.id for job in dependents.restored if job.id not in with_failed_parent],
        conflicting=sorted(set(conflicting_ids)),
        skipped=[job_id for job_id in considered_ids if job_id not in reported_ids],
    )


def _move_to_end_of_groups(ids: list[JobId]) -> None:
    delete_positions(get_connection(), ids)
    assign_positions(get_connection(), sorted(ids))


def _block_until_parents_finish(restored_ids: list[JobId]) -> list[str]:
    """Block the jobs that have to wait after a redrive, and return their gates."""
    # The failure of the restored jobs may have unblocked others, such as their fallbacks.
    gates = hold_dependents(get_connection(), restored_ids)
    # The restored jobs may have parents themselves.
    return gates + hold_jobs(get_connection(), restored_ids)


@contextmanager
def key_lock_timeout() -> Iterator[None]:
    """Write jobs under a lock timeout, in case an open transaction holds an idempotency key.

    That transaction may stay open for hours, and an operator shouldn't have to wait for it.

    Raises:
        KeyLocked: another transaction holds one of the keys. Nothing was written.
    """
    try:
        with transaction.atomic(using=get_connection().alias):
            previous_timeout = limit_lock_wait(get_connection(), timeout=_LOCK_TIMEOUT)
            yield
            limit_lock_wait(get_connection(), timeout=previous_timeout)
    except DatabaseError as error:
        if isinstance(error.__cause__, LockNotAvailable | UniqueViolation):
            raise KeyLocked from error
        raise


class KeyLocked(Exception):
    """Another transaction is enqueueing a job with the same idempotency key."""


def _try_to_redrive(ids: list[JobId]) -> list[RedrivenJob]:
    """Redrive the jobs that can come back.

    Returns:
        Those jobs, and with ``is_redriven`` False, the ones whose idempotency key another job
        holds. A job is left out if its fallback is under way, or if an open transaction is
        enqueueing its key.
    """
    caller = running_job()
    with_busy_fallback = lock_fallbacks(
        get_connection(), ids, caller=caller.id if caller else None
    )
    try:
        with key_lock_timeout():
            available = [job_id for job_id in ids if job_id not in with_busy_fallback]
            return redrive_jobs(get_connection(), available, job_aliases_json())
    except KeyLocked:
        pass
    # One locked key has failed the whole statement. Try each job alone, to skip only that one.
    if len(ids) > 1:
        return [job for job_id in ids for job in _try_to_redrive([job_id])]
    return []


class _Dependents(NamedTuple):
    """What became of the dependents of redriven jobs."""

    #: Those that came back.
    restored: list[RedrivenJob]
    #: Those whose idempotency key is taken.
    conflicting_ids: list[JobId]
    #: All that could not come back, including the conflicting ones.
    unrestored_ids: list[JobId]


def _redrive_dependents(ids: list[JobId]) -> _Dependents:
    """Bring back the dependents of redriven jobs.

    If one can't come back, this starts over without it, because its own dependents must not come
    back either.
    """
    unrestored_ids: set[JobId] = set()
    conflicting: list[JobId] = []
    while dependent_ids := find_dependents(
        get_connection(), ids, without=unrestored_ids, limit=MAX_DEPENDENTS
    ):
        with transaction.atomic(using=get_connection().alias):
            # A job that was cancelled manually since the search no longer ``is_dependent``, and
            # must not come back.
            dependents = [job for job in _try_to_redrive(dependent_ids) if job.is_dependent]
            not_redriven = set(dependent_ids) - {job.id for job in dependents if job.is_redriven}
            if not not_redriven:
                return _Dependents(dependents, conflicting, sorted(unrestored_ids))
            transaction.set_rollback(True, using=get_connection().alias)
        unrestored_ids |= not_redriven
        conflicting += [job.id for job in dependents if not job.is_redriven]
    return _Dependents([], conflicting, sorted(unrestored_ids))


def redrive_matching(
    actor: Actor, wanted: UnsuccessfulFilter, *, rate: float | None = None, reason: str = ""
) -> Redrive:
    """Redrive the dead or cancelled jobs that match a filter, each at most once.

    The jobs of an offboarded tenant are left out.

    Args:
        rate: the maximum number of jobs per second, to protect the services that they call.

    Raises:
        PermissionRequired: the actor may not redrive jobs.
    """
    return Redrive.sum(iter_redrives(actor, wanted, rate=rate, reason=reason))


def iter_redrives(
    actor: Actor, wanted: UnsuccessfulFilter, *, rate: float | None = None, reason: str = ""
) -> Iterator[Redrive]:
    """Like ``redrive_matching``, but lazy: each iteration redrives one batch.

    Raises:
        PermissionRequired: the actor may not redrive jobs.
    """
    require(actor, REDRIVE_JOB)
    require_selection(wanted)
    rate = plain(rate)
    # With a rate, a batch is one second's worth of jobs.
    size = BATCH if rate is None else max(1, round(rate))
    batches = find_batches(actor, RedriveFilter.like(wanted), size=size)
    parts = (redrive(actor, part, reason=reason) for part in batches)
    return throttled(parts, rate, size=lambda part: len(part.redriven))


def cancel_waiting_hooks(redriven_ids: list[JobId]) -> list[str]:
    """Cancel the jobs' ``on_failure`` hooks, and return the gates that this may open.

    Such a hook would report a failure that has been taken back. It could even run after the job
    has succeeded, and undo its work. If the job fails again, it gets a new hook.

    A hook that is running or has saved progress goes on. It may be the one that redrives the job.
    Call this in the transaction of the redrive.
    """
    connection = get_connection()
    ids = withdraw_hooks(connection, redriven_ids)
    if not ids:
        return []
    # They end like fallbacks that weren't needed, which is no failure and runs no further hook.
    cancel_jobs(
        connection,
        ids,
        reason="Not run, because the job that had failed was redriven.",
        error_class=_UNNEEDED_ERROR_CLASS,
        unneeded=ids,
        causes=dict.fromkeys(ids, Cause(EndReason.UNNEEDED)),
    )
    send = partial(signals.jobs_cancelled.send_robust, None, job_ids=ids, reason="dependency")
    transaction.on_commit(send, using=connection.alias)
    return [f"{JOB}{job_id}" for job_id in ids]
