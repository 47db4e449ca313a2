"""Pause and resume all jobs with one name, whatever their queue.

A pause is a gate: a worker that claims such a job blocks it. So it covers jobs that are enqueued
later, and they never stand in front of other jobs.
"""

from __future__ import annotations

from collections import Counter
from datetime import datetime
from typing import Final

from django.db import transaction

from ...conf import get_connection
from ...models.job_names import JobPause
from ...producer.waking import wake_queues
from ...store.pauses import read_job_pauses, release_resumed_jobs
from ..access.actors import Actor, name_of, require
from ..access.audit import record
from ..all_shards import on_all_shards
from ..job_names import JobOrName, names_of_job
from .queues import PAUSE_QUEUE, check_until
from .reasons import check_reason

#: How many jobs a resume unblocks itself. The maintenance process unblocks the rest.
_UNBLOCKED_AT_ONCE: Final = 10_000


@on_all_shards
def pause_job(
    actor: Actor, name: JobOrName, *, reason: str = "", until: datetime | None = None
) -> bool:
    """Pause the jobs with a name, and with its former names. Running jobs continue.

    Args:
        name: the job doesn't have to be registered in this process.
        until: an aware datetime at which the maintenance process resumes the jobs.

    Returns:
        False if they were already paused.

    Raises:
        PermissionRequired: the actor may not pause queues.
        OperationError: the name or the reason is invalid, or ``until`` is in the past.
    """
    require(actor, PAUSE_QUEUE)
    names = names_of_job(name)
    check_reason(reason)
    check_until(until)
    values = {
        "job_names": list(names),
        "paused_by": name_of(actor),
        "pause_reason": reason,
        "paused_until": until,
    }
    with transaction.atomic(using=get_connection().alias):
        _, is_new = JobPause.objects.get_or_create(job_name=names[0], defaults=values)
        if is_new:
            details = {} if until is None else {"until": until.isoformat()}
            record(actor, "pause job", names[0], reason=reason, details=details)
    return bool(is_new)


@on_all_shards
def resume_job(actor: Actor, name: JobOrName, *, reason: str = "") -> bool:
    """Resume the jobs with a name. Return False if they weren't paused.

    Raises:
        PermissionRequired: the actor may not resume queues.
        OperationError: the name or the reason is invalid.
    """
    require(actor, PAUSE_QUEUE)
    names = names_of_job(name)
    check_reason(reason)
    with transaction.atomic(using=get_connection().alias):
        # The job may have been renamed since it was paused.
        pauses = [
            one.job_name
            for one in read_job_pauses(get_connection())
            if {*one.job_names} & {*names}
        ]
        deleted, _ = JobPause.objects.filter(pk__in=pauses).delete()
        if not deleted:
            return False
        queues = release_resumed_jobs(get_connection(), limit=_UNBLOCKED_AT_ONCE)
        wake_queues(get_connection(), Counter(queues))
        record(actor, "resume job", names[0], reason=reason)
    return True
