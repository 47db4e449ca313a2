"""Cancel jobs: waiting jobs are cancelled immediately, and running jobs are asked to stop.

Some related jobs are cancelled along with a job:

- Its *next run* is a job with the same unique key that its own handler has enqueued.
- The *children* of a workflow are the jobs that it has enqueued. They are cancelled only on
  request. A *sweep* is a later search by the maintenance process for children that were enqueued
  after the cancellation.

In the private functions, ``reason`` is what the operator gave, for the audit log, and ``text`` is
the message to store on the job, such as "Cancelled by anna: duplicate order".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from itertools import chain
from secrets import token_urlsafe
from typing import Any, Final

from django.db import transaction
from django.db.models import QuerySet

from ... import signals
from ...conf import get_connection
from ...definitions.registry import registry
from ...exceptions import OperationError
from ...handler.context import rerun_state, running_job
from ...models import ActiveJob
from ...producer.gates.unblocking import cancel_superseded, lock_children
from ...schema.gate_names import SUPERSEDED
from ...shards import ask_each, on_shard
from ...states import JobStatus
from ...store.execute import JobId
from ...store.gates.dependencies import find_contended
from ...store.gates.hooks import declare_task_hooks, mark_skipped_hooks
from ...store.keys.replacement import find_superseded
from ...store.keys.unique_keys import find_next_runs, unlink_next_runs
from ...store.operations.administer import CancelledJob, Cause, cancel_jobs, keep_cancelled
from ...store.shards.ids import find_known_ids
from ...store.steps.children import (
    SKIPS_HOOKS,
    check_children,
    list_children,
    request_cancellation,
    schedule_sweeps,
)
from ..access.actors import Actor, require
from ..access.audit import record_jobs
from ..access.tenants import filter_by_tenants, tenant_scope
from ..all_shards import on_shards_of_jobs
from ..filters import UnfinishedFilter, require_selection
from .reasons import as_reason, format_attribution
from .results import Result
from .selection import (
    LOCK_TIMEOUT,
    find_batches,
    ids_in_tenant_scope,
    retry_locked,
    retry_until_unlocked,
    validate_job_ids,
)

CANCEL_JOB: Final = "django_pgjobs.cancel_job"

#: Seconds that a cancellation waits for a redrive.
_REDRIVE_TIMEOUT: Final = 10.0

#: When to search once more for late children. A shard can't tell when an attempt on another
#: shard ends.
_LAST_SWEEP_AFTER: Final = timedelta(days=1)


@dataclass(frozen=True, slots=True)
class Cancellation(Result):
    """The result of cancelling jobs, as lists of job ids.

    Attributes:
        cancelled: jobs that are now cancelled.
        requested: running jobs that were asked to stop.
        skipped: jobs that had finished or don't exist, and locked jobs that raise no error.
    """

    cancelled: list[JobId]
    requested: list[JobId]
    skipped: list[JobId]


def cancel(
    actor: Actor, ids: Iterable[int], *, reason: str = "", skip_hooks: bool = False
) -> Cancellation:
    """Cancel unfinished jobs. The reason is stored on each job, truncated to 10,000 bytes.

    A job that was cancelled because of its parents counts as cancelled by this call, and no longer
    comes back when they are redriven.

    With ``skip_hooks``, no ``on_failure`` hook runs for these jobs, or for those that are
    cancelled because of them.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
        OperationError: an id isn't a positive integer, or the reason is invalid.
    """
    return cancel_with_cause(actor, ids, Cause(), reason=reason, skip_hooks=skip_hooks)


@on_shards_of_jobs
def cancel_with_cause(
    actor: Actor, ids: Iterable[int], cause: Cause, *, reason: str, skip_hooks: bool = False
) -> Cancellation:
    """Like ``cancel``, with the end reason to store."""
    require(actor, CANCEL_JOB)
    job_ids = validate_job_ids(ids)
    reason = as_reason(reason)
    text = format_attribution("Cancelled", actor, reason)
    jobs_by_id = retry_until_unlocked(
        ids_in_tenant_scope(actor, job_ids),
        lambda missing: _cancel_unlocked(
            actor, dict.fromkeys(missing, cause), text, reason, skip_hooks=skip_hooks
        ),
        _find_timeouts,
    )
    return _signal_and_summarize(job_ids, jobs_by_id)


def _signal_and_summarize(
    job_ids: Iterable[JobId], jobs_by_id: dict[JobId, CancelledJob]
) -> Cancellation:
    """Send ``jobs_cancelled`` for the jobs that have just ended, and build the result."""
    requested = [pk for pk, job in jobs_by_id.items() if job.status == JobStatus.RUNNING]
    cancelled = [pk for pk, job in jobs_by_id.items() if job.status != JobStatus.RUNNING]
    # A job ``had_ended`` if it was already cancelled because of its parents.
    if just_ended := [job_id for job_id in cancelled if not jobs_by_id[job_id].had_ended]:
        send_cancelled(just_ended)
    return Cancellation(
        cancelled=cancelled,
        requested=requested,
        skipped=[job_id for job_id in job_ids if job_id not in jobs_by_id],
    )


def _find_timeouts(missed: list[JobId]) -> dict[JobId, float]:
    """Return the seconds to wait for each job that was missed because it was locked."""
    contended = find_contended(get_connection(), missed)
    return {
        job_id: _REDRIVE_TIMEOUT if is_redriving else LOCK_TIMEOUT
        for job_id, is_redriving in contended.items()
    }


def raise_if_locked(actor: Actor, skipped: list[JobId], among: QuerySet[ActiveJob]) -> None:
    """Raise OperationError if a cancellation has skipped some of these jobs, which can still run.

    This is for the public functions. The admin and the commands show the skipped jobs instead.
    """
    if skipped and (locked := _find_locked(actor, skipped, among)):
        ids = ", ".join(f"#{job_id}" for job_id in sorted(locked))
        raise OperationError(
            f"These jobs were not cancelled, because another transaction has locked them: {ids}. "
            "Try again when it has ended."
        )


@on_shards_of_jobs
def _find_locked(actor: Actor, skipped: list[JobId], among: QuerySet[ActiveJob]) -> list[JobId]:
    jobs = filter_by_tenants(among, tenant_scope(actor)).filter(pk__in=skipped)
    rows = jobs.exclude(held_by=SUPERSEDED).values_list("pk", "job_name", "status")
    running = [
        JobId(job_id)
        for job_id, name, status in rows
        if status == JobStatus.RUNNING and not _may_hold_own_lock(job_id, name)
    ]
    waiting = {JobId(job_id) for job_id, _, status in rows if status != JobStatus.RUNNING}
    # A superseded job never starts again.
    return [*running, *waiting.difference(find_superseded(get_connection(), waiting))]


def _may_hold_own_lock(job_id: int, name: str) -> bool:
    """Return whether a running job is the caller, or has a transaction of its own."""
    caller = running_job()
    if caller is not None and caller.id == job_id:
        return True
    definition = registry.find(name)
    return definition is not None and definition.atomic


def send_cancelled(ids: list[JobId]) -> None:
    """Send ``jobs_cancelled`` once the current transaction, if any, has committed."""
    send = partial(signals.jobs_cancelled.send_robust, None, job_ids=ids, reason="cancelled")
    transaction.on_commit(send, using=get_connection().alias)


def _cancel_unlocked(
    actor: Actor, causes: dict[JobId, Cause], text: str, reason: str, *, skip_hooks: bool = False
) -> list[CancelledJob]:
    """Cancel the jobs that aren't locked. Each try is one transaction, which frees its locks.

    ``causes`` has the id of each job to cancel, and what to store about why it ended.
    """
    ids = list(causes)
    with transaction.atomic(using=get_connection().alias):
        _spare_own_replacements(ids)
        declare_task_hooks(get_connection(), ids)
        next_runs = find_next_runs(get_connection(), ids)
        # A job that was locked has no mark, so it waits for the next try even if it's free now.
        ready_ids = mark_skipped_hooks(get_connection(), ids) if skip_hooks else ids
        jobs = cancel_jobs(get_connection(), ready_ids, reason=text, causes=causes)
        # The other jobs may be superseded, or already cancelled because a parent failed. For the
        # latter, make the cancellation a manual one, which a redrive of the parent won't undo.
        if other_ids := sorted(set(ids) - {job.id for job in jobs}):
            superseded, _ = cancel_superseded(get_connection(), other_ids)
            jobs += superseded + keep_cancelled(get_connection(), other_ids, reason=text)
        details: dict[str, Any] = {"skip_hooks": True} if skip_hooks else {}
        running = [job for job in jobs if job.status == JobStatus.RUNNING]
        ended = [job for job in jobs if job.status != JobStatus.RUNNING]
        record_jobs(actor, "cancel jobs", ended, reason, **details)
        for job in running:
            # It may still complete. Its page then finds the request by the subject.
            record_jobs(actor, "cancel jobs", [job], reason, subject=str(job.id), **details)
        cancel_next_runs(actor, next_runs, jobs, text, reason)
    # A handler may cancel its own job and then enqueue another in its place. Remember the
    # cancellation, so that the enqueue can tell.
    if (caller := running_job()) is not None:
        rerun_state(caller).cancelled_ids.update(
            job.id for job in jobs if job.status == JobStatus.RUNNING
        )
    return jobs


def _spare_own_replacements(ids: list[JobId]) -> None:
    """Keep the new job if a handler replaces its own job, and then cancels the old one.

    The new job counts as the old one's next run, so it would be cancelled too unless unlinked.
    """
    if (caller := running_job()) is None:
        return
    if replaced := [job_id for job_id in ids if job_id in rerun_state(caller).replaced_ids]:
        unlink_next_runs(get_connection(), find_next_runs(get_connection(), replaced))


def cancel_next_runs(
    actor: Actor,
    next_runs: dict[JobId, JobId],
    cancelled: list[CancelledJob],
    text: str,
    reason: str,
) -> None:
    """Cancel the next runs of the ``cancelled`` jobs.

    ``next_runs`` maps the id of each next run to the id of the job that it follows.
    """
    ids = {job.id for job in cancelled}
    causes = {
        next_id: Cause(id=previous_id)
        for next_id, previous_id in next_runs.items()
        if previous_id in ids and next_id not in ids
    }
    if causes:
        jobs = _cancel_unlocked(actor, causes, text, reason)
        _signal_and_summarize(causes, {job.id: job for job in jobs})


def cancel_matching(
    actor: Actor, wanted: UnfinishedFilter, *, reason: str = "", skip_hooks: bool = False
) -> Cancellation:
    """Cancel the unfinished jobs that match a filter, except those enqueued after the call starts.

    Each batch is committed separately, unless the caller has opened a transaction.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
    """
    return Cancellation.sum(
        iter_cancellations(actor, wanted, reason=reason, skip_hooks=skip_hooks)
    )


def iter_cancellations(
    actor: Actor, wanted: UnfinishedFilter, *, reason: str = "", skip_hooks: bool = False
) -> Iterator[Cancellation]:
    """Like ``cancel_matching``, but lazy: each iteration cancels one batch.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
    """
    require(actor, CANCEL_JOB)
    require_selection(wanted)
    return (
        cancel(actor, part, reason=reason, skip_hooks=skip_hooks)
        for part in find_batches(actor, wanted)
    )


def cancel_with_children(
    actor: Actor, ids: Iterable[int], *, reason: str = "", skip_hooks: bool = False
) -> Cancellation:
    """Cancel jobs and their children, including later ones. Raises as ``cancel`` does."""
    cancellation = cancel(actor, ids, reason=reason, skip_hooks=skip_hooks)
    named_ids = [*cancellation.cancelled, *cancellation.requested, *cancellation.skipped]
    token = (SKIPS_HOOKS if skip_hooks else "") + token_urlsafe(6)
    tenants = tenant_scope(actor)
    with on_shard(None):
        known_ids = ask_each(
            lambda: find_known_ids(get_connection(), ids_in_tenant_scope(actor, named_ids))
        )
        workflows = sorted(set(chain(*known_ids.values())))

        def cancel_children() -> Cancellation:
            connection = get_connection()
            # Store the request to cancel all children before searching for them. Otherwise a child
            # that is enqueued after the search could start.
            request_cancellation(connection, workflows, token=token, tenants=tenants)
            schedule_sweeps(connection, delay=_LAST_SWEEP_AFTER)
            child_ids = sorted(set(list_children(connection, workflows)) - set(named_ids))
            result = _cancel_children(actor, ids_in_tenant_scope(actor, child_ids), reason)
            schedule_sweeps(connection, cancellation.requested + result.requested)
            return result

        return Cancellation.sum([cancellation, *ask_each(cancel_children).values()])


def _cancel_children(actor: Actor, ids: list[JobId], reason: str) -> Cancellation:
    """Cancel children, except one that another enqueue relies on, as after a debounce into it."""
    connection = get_connection()
    reason = as_reason(reason)
    text = format_attribution("Cancelled", actor, reason)

    def lock_and_cancel(missing: list[JobId]) -> list[CancelledJob]:
        with transaction.atomic(using=connection.alias):
            return _cancel_unlocked(actor, lock_children(connection, missing), text, reason)

    child_ids = list(check_children(connection, ids))
    return _signal_and_summarize(child_ids, retry_locked(child_ids, lock_and_cancel))
