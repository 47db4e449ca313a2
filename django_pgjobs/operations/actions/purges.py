"""Purge jobs: permanently delete them and their attempts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from django.db import OperationalError, transaction
from psycopg.errors import DeadlockDetected

from ...conf import get_connection
from ...models import ActiveJob, CompletedJob
from ...producer.gates.unblocking import cancel_superseded
from ...store.execute import JobId
from ...store.operations.administer import AffectedJob
from ...store.operations.erasure import purge_jobs
from ..access.actors import Actor, require
from ..access.audit import record_jobs
from ..all_shards import on_shards_of_jobs
from ..filters import JobFilter, require_selection
from ..privacy.purged_tasks import prepare_purge
from .reasons import check_reason
from .results import Result
from .selection import (
    find_batches,
    ids_in_tenant_scope,
    lock_timeouts,
    retry_until_unlocked,
    validate_job_ids,
)

PURGE_JOB: Final = "django_pgjobs.purge_job"

_DEADLOCK_RETRIES: Final = 3


@dataclass(frozen=True, slots=True)
class Purge(Result):
    """The result of purging jobs, as lists of job ids.

    Attributes:
        purged: jobs that were deleted.
        skipped: jobs that are running, don't exist, or were locked on every try.
    """

    purged: list[JobId]
    skipped: list[JobId]


@on_shards_of_jobs
def purge(actor: Actor, ids: Iterable[int], *, reason: str = "") -> Purge:
    """Permanently delete jobs, finished or not. Running jobs are skipped.

    A job that depends on a purged job won't run, unless the purged job had succeeded. The audit
    log keeps the ids and the reason. An unfinished Celery task is revoked, and its chord fails.

    Raises:
        PermissionRequired: the actor may not purge jobs.
        OperationError: an id isn't a positive integer, or the reason is invalid.
    """
    require(actor, PURGE_JOB)
    check_reason(reason)
    job_ids = validate_job_ids(ids)
    purged = retry_until_unlocked(
        ids_in_tenant_scope(actor, job_ids),
        lambda missing: _purge_with_retries(actor, missing, reason),
        _find_timeouts,
    )
    return Purge(
        purged=list(purged), skipped=[job_id for job_id in job_ids if job_id not in purged]
    )


def iter_purges(actor: Actor, wanted: JobFilter, *, reason: str = "") -> Iterator[Purge]:
    """Purge the jobs that match a filter, lazily: each iteration purges one batch.

    Raises:
        PermissionRequired: the actor may not purge jobs.
    """
    require(actor, PURGE_JOB)
    require_selection(wanted)
    return (purge(actor, part, reason=reason) for part in find_batches(actor, wanted))


def _find_timeouts(missed: list[JobId]) -> dict[JobId, float]:
    waiting = ActiveJob.objects.filter(pk__in=missed, locked_at=None)
    finished = CompletedJob.objects.filter(pk__in=missed)
    return lock_timeouts(waiting) | lock_timeouts(finished)


def _purge_with_retries(actor: Actor, ids: list[JobId], reason: str) -> list[AffectedJob]:
    """Retry a deadlock: purges of related jobs write their shared rows in no fixed order."""
    for _ in range(_DEADLOCK_RETRIES):
        try:
            return _purge(actor, ids, reason)
        except OperationalError as error:
            if not isinstance(error.__cause__, DeadlockDetected):
                raise
    return _purge(actor, ids, reason)


def _purge(actor: Actor, ids: list[JobId], reason: str) -> list[AffectedJob]:
    """Delete the jobs that aren't locked. Each try is one transaction, which frees its locks."""
    with transaction.atomic(using=get_connection().alias):
        cancel_superseded(get_connection(), ids)
        purged = purge_jobs(get_connection(), prepare_purge(ids))
        record_jobs(actor, "purge jobs", purged, reason)
    return purged
