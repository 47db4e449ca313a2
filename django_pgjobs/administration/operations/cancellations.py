"""Cancel jobs: waiting jobs are cancelled immediately, and running jobs are asked to stop."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import chain
from time import monotonic, sleep
from typing import Final

from django.db import transaction

from ... import signals
from ...conf import get_connection
from ...models import ActiveJob
from ...producer.unblocking import cancel_superseded
from ...shards import ask_each, on_shard
from ...states import JobStatus
from ...store.administer import CancelledJob, cancel_jobs, keep_cancelled
from ...store.execute import JobId
from ...store.gates.dependencies import find_contended
from ..access.actors import Actor, require
from ..access.audit import record_jobs
from ..all_shards import on_shards_of_jobs
from ..filters import UnfinishedFilter
from .reasons import as_reason, attribution
from .results import IterableResult, Result
from .selection import find_batches, retry_locked, wanted_ids, within_reach

CANCEL_JOB: Final = "django_pgjobs.cancel_job"

#: Seconds that a cancellation waits for a redrive, and between its tries.
_REDRIVE_TIMEOUT: Final = 10.0
_PAUSE: Final = 0.05


@dataclass(frozen=True, slots=True)
class Cancellation(Result, IterableResult):
    """The result of cancelling jobs, as lists of job ids.

    Attributes:
        cancelled: jobs that are now cancelled.
        requested: running jobs that were asked to stop.
        skipped: jobs that had finished, don't exist, or were locked on every try.
    """

    cancelled: list[JobId]
    requested: list[JobId]
    skipped: list[JobId]


@on_shards_of_jobs
def cancel(actor: Actor, ids: Iterable[int], *, reason: str = "") -> Cancellation:
    """Cancel unfinished jobs. The reason is stored on each job, truncated to 10,000 bytes.

    A job that was cancelled because of its parents counts as cancelled by this call, and no longer
    comes back when they are redriven.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
        OperationError: an id isn't a positive integer, or the reason is invalid.
    """
    require(actor, CANCEL_JOB)
    wanted = wanted_ids(ids)
    reason = as_reason(reason)
    text = attribution("Cancelled", actor, reason)
    answers = _outlast_redrives(
        within_reach(actor, wanted), lambda missing: _cancel(actor, missing, text, reason)
    )
    cancelled = [i for i in answers if answers[i].status != JobStatus.RUNNING]
    if ended := [i for i in cancelled if not answers[i].had_ended]:
        send_cancelled(ended)
    return Cancellation(
        cancelled=cancelled,
        requested=[i for i in answers if answers[i].status == JobStatus.RUNNING],
        skipped=[job_id for job_id in wanted if job_id not in answers],
    )


def _outlast_redrives(
    ids: list[JobId], change: Callable[[list[JobId]], list[CancelledJob]]
) -> dict[JobId, CancelledJob]:
    """Cancel jobs, and try again for the dependents that an open redrive is bringing back.

    This polls, because the caller's transaction may hold row locks and must not wait for more.
    """
    answers = retry_locked(ids, change)
    deadline = monotonic() + _REDRIVE_TIMEOUT
    while missed := set(ids) - answers.keys():
        contended = find_contended(get_connection(), missed)
        answers |= retry_locked(list(contended), change)
        if not any(contended.values()) or monotonic() > deadline:
            break
        sleep(_PAUSE)
    return answers


def send_cancelled(ids: list[JobId]) -> None:
    """Send ``jobs_cancelled`` once the current transaction, if any, has committed."""
    send = partial(signals.jobs_cancelled.send_robust, None, job_ids=ids, reason="cancelled")
    transaction.on_commit(send, using=get_connection().alias)


def _cancel(actor: Actor, ids: list[JobId], text: str, reason: str) -> list[CancelledJob]:
    """Cancel the jobs that aren't locked. Each try is one transaction, which frees its locks."""
    with transaction.atomic(using=get_connection().alias):
        found = cancel_jobs(get_connection(), ids, reason=text)
        if others := sorted(set(ids) - {job.id for job in found}):
            superseded, _ = cancel_superseded(get_connection(), others)
            found += superseded + keep_cancelled(get_connection(), others, reason=text)
        record_jobs(actor, "cancel jobs", found, reason)
    return found


def cancel_matching(actor: Actor, wanted: UnfinishedFilter, *, reason: str = "") -> Cancellation:
    """Cancel the unfinished jobs that match a filter, except those enqueued after the call starts.

    Each batch is committed separately, unless the caller has opened a transaction.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
    """
    return Cancellation.sum(iter_cancellations(actor, wanted, reason=reason))


def iter_cancellations(
    actor: Actor, wanted: UnfinishedFilter, *, reason: str = ""
) -> Iterator[Cancellation]:
    """Like ``cancel_matching``, but lazy: each iteration cancels one batch.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
    """
    require(actor, CANCEL_JOB)
    return (cancel(actor, part, reason=reason) for part in find_batches(actor, wanted))


def cancel_with_children(actor: Actor, ids: Iterable[int], *, reason: str = "") -> Cancellation:
    """Cancel jobs, and then their unfinished children. Raises as ``cancel`` does."""
    done = cancel(actor, ids, reason=reason)
    named = [*done.cancelled, *done.requested, *done.skipped]
    with on_shard(None):
        found = ask_each(lambda: within_reach(actor, named)).values()
        workflows = [str(pk) for pk in chain(*found)]
        # No index has the link, because every job would pay for it.
        children = ActiveJob.objects.filter(meta__workflows__has_any_keys=workflows)
        # An event reports what has already happened.
        children = children.exclude(job_name__startswith="django_pgjobs.outbox.")

        def cancel_children() -> Cancellation:
            others = children.exclude(pk__in=named).values_list("pk", flat=True)
            return cancel(actor, within_reach(actor, [*map(JobId, others)]), reason=reason)

        return Cancellation.sum([done, *ask_each(cancel_children).values()])
