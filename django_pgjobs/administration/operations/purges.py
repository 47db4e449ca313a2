"""Purge jobs: delete them, with their attempts, for good."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final, Self

from django.db import transaction

from ...store.administer import PurgedJob, purge_jobs
from ...store.execute import JobId
from ..actors import require
from ..all_shards import on_shards_of_jobs
from ..audit import record
from ..filters import JobFilter
from .reasons import check_reason
from .selection import connection, find_batches, retry_locked, wanted_ids, within_reach

PURGE_JOB: Final = "django_pgjobs.purge_job"


@dataclass(frozen=True, slots=True)
class Purge:
    """The result of a request to purge.

    Attributes:
        purged: jobs that are gone.
        skipped: jobs that run, do not exist, or were locked at every try.
    """

    purged: list[JobId]
    skipped: list[JobId]

    @classmethod
    def sum(cls, parts: Iterable[Self]) -> Self:
        """Return the result of all parts."""
        total = cls([], [])
        for part in parts:
            total.purged.extend(part.purged)
            total.skipped.extend(part.skipped)
        return total


@on_shards_of_jobs
def purge(actor: Any, ids: Iterable[int], *, reason: str = "") -> Purge:
    """Delete jobs that do not run, unfinished or finished. Nothing brings them back.

    What waits for one of them is not run, unless it has succeeded.

    Args:
        actor: a user, or None.
        ids: of the jobs.
        reason: for the audit log, where their ids stay.

    Raises:
        PermissionRequired: the actor may not purge jobs.
        OperationError: an id is not a positive number, or the reason is no text.
    """
    require(actor, PURGE_JOB)
    check_reason(reason)
    wanted = wanted_ids(ids)
    answers = retry_locked(
        within_reach(actor, wanted), lambda missing: _purge(actor, missing, reason)
    )
    return Purge(
        purged=list(answers), skipped=[job_id for job_id in wanted if job_id not in answers]
    )


def iter_purges(actor: Any, wanted: JobFilter, *, reason: str = "") -> Iterator[Purge]:
    """Purge the jobs that match, one batch for each result that the caller takes.

    Raises:
        PermissionRequired: the actor may not purge jobs.
    """
    require(actor, PURGE_JOB)
    return (purge(actor, part, reason=reason) for part in find_batches(actor, wanted))


def _purge(actor: Any, ids: list[JobId], reason: str) -> list[PurgedJob]:
    """Delete those whose rows nobody locks. The locks end with the transaction of each try."""
    with transaction.atomic(using=connection().alias):
        found = purge_jobs(connection(), ids)
        if found:
            record(
                actor,
                "purge jobs",
                ids=[job.id for job in found],
                tenants={job.tenant_id for job in found},
                reason=reason,
            )
    return found
