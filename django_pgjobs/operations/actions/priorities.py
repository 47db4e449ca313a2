"""Change the priority of jobs that are already enqueued."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from django.db import transaction

from ...conf import get_connection
from ...definitions.definition import priority_problems
from ...exceptions import OperationError
from ...models import ActiveJob
from ...parsing import plain
from ...store.execute import JobId
from ...store.operations.administer import AffectedJob, prioritize_jobs
from ..access.actors import Actor, require
from ..access.audit import record_jobs
from ..all_shards import on_shards_of_jobs
from .reasons import check_reason
from .rescheduling import RESCHEDULE_JOB
from .selection import ids_in_tenant_scope, lock_timeouts, retry_until_unlocked, validate_job_ids


@dataclass(frozen=True, slots=True)
class Prioritization:
    """The result of changing the priority of jobs, as lists of job ids.

    Attributes:
        changed: jobs that have the new priority.
        skipped: jobs that had finished, don't exist, or were locked on every try.
    """

    changed: list[JobId]
    skipped: list[JobId]


@on_shards_of_jobs
def prioritize(
    actor: Actor, ids: Iterable[int], priority: int, *, reason: str = ""
) -> Prioritization:
    """Change the priority of unfinished jobs. For a running job, it applies to the next attempt.

    Among the jobs of one tenant, those with a higher priority are claimed first.

    Raises:
        PermissionRequired: the actor may not reschedule jobs.
        OperationError: an id isn't a positive integer, or the priority is out of range.
    """
    require(actor, RESCHEDULE_JOB)
    check_reason(reason)
    priority = plain(priority)
    if problems := priority_problems(priority):
        raise OperationError(problems[0])
    job_ids = validate_job_ids(ids)
    changed = retry_until_unlocked(
        ids_in_tenant_scope(actor, job_ids),
        lambda missing: _prioritize(actor, missing, priority, reason),
        lambda missing: lock_timeouts(ActiveJob.objects.filter(pk__in=missing)),
    )
    return Prioritization(
        changed=list(changed), skipped=[job_id for job_id in job_ids if job_id not in changed]
    )


def _prioritize(actor: Actor, ids: list[JobId], priority: int, reason: str) -> list[AffectedJob]:
    """Change the jobs that aren't locked. Each try is one transaction, which frees its locks."""
    with transaction.atomic(using=get_connection().alias):
        changed = prioritize_jobs(get_connection(), ids, priority=priority)
        record_jobs(actor, "change priority", changed, reason, priority=priority)
    return changed
