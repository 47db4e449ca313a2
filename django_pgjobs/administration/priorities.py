"""Change priorities of jobs that are enqueued already, with a permission as all operations."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from django.db import connections, transaction

from ..conf import get_settings
from ..definitions.definition import priority_problems
from ..exceptions import OperationError
from ..store.administer import PrioritizedJob, prioritize_jobs
from ..store.execute import JobId
from .actors import require
from .all_shards import on_shards_of_jobs
from .audit import record
from .operations.selection import retry_locked, wanted_ids, within_reach
from .rescheduling import RESCHEDULE_JOB


@dataclass(frozen=True, slots=True)
class Prioritization:
    """The result of a request for another priority.

    Attributes:
        changed: jobs that have it.
        skipped: jobs that were finished, do not exist, or were locked at every try.
    """

    changed: list[JobId]
    skipped: list[JobId]


@on_shards_of_jobs
def prioritize(actor: Any, ids: Iterable[int], priority: int) -> Prioritization:
    """Give unfinished jobs another priority. For a running one it counts from its next attempt on.

    Args:
        actor: a user, or None.
        ids: of the jobs.
        priority: higher is claimed earlier among the jobs of one tenant.

    Raises:
        PermissionRequired: the actor may not reschedule jobs.
        OperationError: an id is not a positive number, or the priority is out of range.
    """
    require(actor, RESCHEDULE_JOB)
    for problem in priority_problems(priority):
        raise OperationError(problem)
    wanted = wanted_ids(ids)
    answers = retry_locked(
        within_reach(actor, wanted), lambda missing: _prioritize(actor, missing, priority)
    )
    return Prioritization(
        changed=list(answers), skipped=[job_id for job_id in wanted if job_id not in answers]
    )


def _prioritize(actor: Any, ids: list[JobId], priority: int) -> list[PrioritizedJob]:
    """Change those whose rows nobody locks. The locks end with the transaction of each try."""
    alias = get_settings().database
    with transaction.atomic(using=alias):
        found = prioritize_jobs(connections[alias], ids, priority=priority)
        if found:
            record(
                actor,
                "change priority",
                ids=[job.id for job in found],
                tenants={job.tenant_id for job in found},
                details={"priority": priority},
            )
    return found
