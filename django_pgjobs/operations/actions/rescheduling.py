"""Reschedule jobs: change when waiting jobs may start."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from django.db import connections, transaction

from ...conf import get_connection, get_settings
from ...exceptions import InvalidOption, OperationError
from ...models import ActiveJob
from ...models.steps import current_waits, is_waiting
from ...parsing import Duration
from ...producer.gates.after_commit import unblock_after_commit
from ...producer.options import EnqueueOptions, to_stored_time
from ...producer.waking import wake_queues
from ...store.execute import JobId
from ...store.operations.administer import AffectedJob, RescheduledJob, reschedule_jobs
from ...store.steps.step_rows import resume_jobs
from ..access.actors import Actor, require
from ..access.audit import record_jobs
from ..all_shards import on_shards_of_jobs
from .reasons import check_reason
from .results import Result
from .selection import ids_in_tenant_scope, lock_timeouts, retry_until_unlocked, validate_job_ids

RESCHEDULE_JOB: Final = "django_pgjobs.reschedule_job"


@dataclass(frozen=True, slots=True)
class Rescheduling(Result):
    """The result of rescheduling jobs, as lists of job ids.

    Attributes:
        rescheduled: jobs that have the new time.
        expiring: jobs left unchanged because they would expire before the new time.
        skipped: jobs that are running, are suspended at a wait, had finished, don't exist, or were
            locked on every try.
    """

    rescheduled: list[JobId]
    expiring: list[JobId]
    skipped: list[JobId]


@on_shards_of_jobs
def reschedule(
    actor: Actor,
    ids: Iterable[int],
    *,
    at: datetime | str | None = None,
    delay: Duration | None = None,
    reason: str = "",
) -> Rescheduling:
    """Change when waiting jobs may start. Without ``at`` or ``delay``, they may start now.

    This applies to jobs that are pending, delayed, waiting to retry or blocked by a limit. A job
    that depends on other jobs starts when they have finished and its time has come.

    Args:
        at: the earliest start. A naive datetime is interpreted in the default time zone.
        delay: instead of ``at``, the time from now by the database server's clock.

    Raises:
        PermissionRequired: the actor may not reschedule jobs.
        OperationError: an id isn't a positive integer, or the time is invalid.
    """
    require(actor, RESCHEDULE_JOB)
    check_reason(reason)
    job_ids = validate_job_ids(ids)
    options = _options(at, delay)
    instant = None if options.at is None else to_stored_time(options.at)
    results = retry_until_unlocked(
        ids_in_tenant_scope(actor, job_ids),
        lambda missing: _reschedule(actor, missing, instant, options.delay, reason),
        _find_timeouts,
    )
    return Rescheduling(
        rescheduled=[job_id for job_id in results if results[job_id].is_rescheduled],
        expiring=[job_id for job_id in results if not results[job_id].is_rescheduled],
        skipped=[job_id for job_id in job_ids if job_id not in results],
    )


@on_shards_of_jobs
def replay_workflows(actor: Actor, ids: Iterable[int], *, reason: str = "") -> Rescheduling:
    """Run the handlers of suspended workflows now. A wait still in the code keeps its deadline.

    Jobs that aren't suspended at a wait are skipped.

    Raises:
        PermissionRequired: the actor may not reschedule jobs.
        OperationError: an id or the reason is invalid.
    """
    require(actor, RESCHEDULE_JOB)
    check_reason(reason)
    job_ids = validate_job_ids(ids)
    replayed = retry_until_unlocked(
        ids_in_tenant_scope(actor, job_ids),
        lambda missing: _replay(actor, missing, reason),
        lambda missed: lock_timeouts(ActiveJob.objects.filter(is_waiting(), pk__in=missed)),
    )
    skipped = [job_id for job_id in job_ids if job_id not in replayed]
    return Rescheduling(rescheduled=list(replayed), expiring=[], skipped=skipped)


def _replay(actor: Actor, ids: list[JobId], reason: str) -> list[AffectedJob]:
    """Make the suspended jobs that aren't locked pending, in one transaction."""
    with transaction.atomic(using=get_connection().alias):
        waiting = ActiveJob.objects.filter(is_waiting(), pk__in=ids)
        locked = waiting.select_for_update(skip_locked=True, no_key=True)
        tenants = dict(locked.values_list("pk", "tenant_id"))
        waits = dict(current_waits(job_id__in=tenants).values_list("job_id", "name"))
        queues = resume_jobs(get_connection(), list(waits.items()))
        jobs = [AffectedJob(JobId(job_id), tenants[job_id]) for job_id in sorted(waits)]
        record_jobs(actor, "replay jobs", jobs, reason)
        wake_queues(get_connection(), Counter(queues))
    return jobs


def _reschedule(
    actor: Actor, ids: list[JobId], at: datetime | None, delay: timedelta | None, reason: str
) -> list[RescheduledJob]:
    """Change the jobs that aren't locked. Each try is one transaction, which frees its locks."""
    alias = get_settings().database
    connection = connections[alias]
    with transaction.atomic(using=alias):
        jobs = reschedule_jobs(connection, ids, at=at, delay=delay)
        moved = [job for job in jobs if job.is_rescheduled]
        details = {"at": at.isoformat()} if at else {"delay": str(delay or timedelta(0))}
        record_jobs(actor, "reschedule jobs", moved, reason, **details)
        pending = Counter(job.queue_name for job in jobs if job.queue_name is not None)
        wake_queues(connection, pending)
        unblock_after_commit(job.gate for job in jobs if job.gate is not None)
    return jobs


def _find_timeouts(missed: list[JobId]) -> dict[JobId, float]:
    return lock_timeouts(ActiveJob.objects.filter(~is_waiting(), pk__in=missed, locked_at=None))


def _options(at: datetime | str | None, delay: Duration | None) -> EnqueueOptions:
    try:
        return EnqueueOptions().changed(at=at, delay=delay)
    except InvalidOption as error:
        raise OperationError(str(error)) from None
