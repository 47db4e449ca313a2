"""Cancel jobs: those that wait end at once, running ones are asked to stop."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Self

from django.db import transaction

from ... import signals
from ...states import JobStatus
from ...store.administer import CancelledJob, cancel_jobs
from ...store.execute import JobId
from ..actors import require
from ..all_shards import on_shards_of_jobs
from ..audit import record
from ..filters import UnfinishedFilter
from .reasons import as_reason, because
from .results import IterableResult
from .selection import connection, find_batches, retry_locked, wanted_ids, within_reach

CANCEL_JOB: Final = "django_pgjobs.cancel_job"


@dataclass(frozen=True, slots=True)
class Cancellation(IterableResult):
    """The result of a request to cancel.

    Attributes:
        cancelled: jobs that are cancelled.
        requested: running jobs whose cancellation was requested.
        skipped: jobs that were finished, do not exist, or were locked at every try.
    """

    cancelled: list[JobId]
    requested: list[JobId]
    skipped: list[JobId]

    @classmethod
    def sum(cls, parts: Iterable[Self]) -> Self:
        """Return the result of all parts."""
        total = cls([], [], [])
        for part in parts:
            total.cancelled.extend(part.cancelled)
            total.requested.extend(part.requested)
            total.skipped.extend(part.skipped)
        return total


@on_shards_of_jobs
def cancel(actor: Any, ids: Iterable[int], *, reason: str = "") -> Cancellation:
    """Cancel unfinished jobs.

    Args:
        actor: a user, or None.
        ids: of the jobs.
        reason: kept with the job; truncated to 10,000 bytes.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
        OperationError: an id is not a positive number, or the reason is no text.
    """
    require(actor, CANCEL_JOB)
    wanted = wanted_ids(ids)
    reason = as_reason(reason)
    text = because("Cancelled", actor, reason)
    answers = retry_locked(
        within_reach(actor, wanted), lambda missing: _cancel(actor, missing, text, reason)
    )
    cancelled = [i for i in answers if answers[i].status != JobStatus.RUNNING]
    if cancelled:
        send = partial(
            signals.jobs_cancelled.send_robust, None, job_ids=cancelled, reason="cancelled"
        )
        transaction.on_commit(send, using=connection().alias)
    return Cancellation(
        cancelled=cancelled,
        requested=[i for i in answers if answers[i].status == JobStatus.RUNNING],
        skipped=[job_id for job_id in wanted if job_id not in answers],
    )


def _cancel(actor: Any, ids: list[JobId], text: str, reason: str) -> list[CancelledJob]:
    """Cancel those whose rows nobody locks. The locks end with the transaction of each try."""
    with transaction.atomic(using=connection().alias):
        found = cancel_jobs(connection(), ids, reason=text)
        if found:
            record(
                actor,
                "cancel jobs",
                ids=[job.id for job in found],
                tenants={job.tenant_id for job in found},
                reason=reason,
            )
    return found


def cancel_matching(actor: Any, wanted: UnfinishedFilter, *, reason: str = "") -> Cancellation:
    """Cancel the unfinished jobs that match. Jobs enqueued after the start are left alone.

    Each batch is committed by itself, unless the caller has opened a transaction.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
    """
    return Cancellation.sum(iter_cancellations(actor, wanted, reason=reason))


def iter_cancellations(
    actor: Any, wanted: UnfinishedFilter, *, reason: str = ""
) -> Iterator[Cancellation]:
    """Do as ``cancel_matching`` does, one batch for each result that the caller takes.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
    """
    require(actor, CANCEL_JOB)
    return (cancel(actor, part, reason=reason) for part in find_batches(actor, wanted))
