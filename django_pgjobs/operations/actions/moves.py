"""Move waiting jobs to another queue or job name: the fix for a typo or a renamed function.

In this module, ``target`` is the definition of the new job name, or None if only the queue
changes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final

from django.db import transaction
from django.db.models import QuerySet
from django.utils.translation import gettext_noop

from ...conf import get_connection, get_settings
from ...definitions.definition import JobDefinition, queue_problems
from ...exceptions import OperationError
from ...handler.errors import NEEDS_NEWER_CODE
from ...models import ActiveJob, JobAttempt
from ...producer.gates.after_commit import unblock_after_commit
from ...producer.waking import wake_queues
from ...schema.gate_names import GROUP
from ...shards import shard_for
from ...states import JobStatus
from ...store.execute import JobId
from ...store.operations.administer import (
    FoundForMove,
    RenamedJob,
    move_jobs,
    rename_jobs,
    reschedule_jobs,
)
from ..access.actors import Actor, require
from ..access.audit import record
from ..all_shards import on_shards_of_jobs
from ..filters import UnfinishedFilter, require_selection
from ..job_names import JobOrName, load_job
from ..privacy.reencryption import encrypt_steps
from ..renaming import DUPLICATE, plan_renames
from .reasons import check_reason
from .redrives import KeyLocked, key_lock_timeout
from .results import Result
from .selection import (
    find_batches,
    ids_in_tenant_scope,
    lock_timeouts,
    retry_until_unlocked,
    validate_job_ids,
)

MOVE_JOB: Final = "django_pgjobs.move_job"

OTHER_SHARD: Final = gettext_noop("The new queue is on another shard.")


@dataclass(frozen=True, slots=True)
class JobMove(Result):
    """The result of moving jobs to another queue, job name or tenant.

    Attributes:
        moved: the ids of the jobs that were moved.
        refused: the id of each job that can't be moved, with a sentence that says why.
        skipped: the ids of jobs that were already there, are running, had finished, don't exist,
            or were locked on every try. A move to a tenant refuses running jobs instead.
    """

    moved: list[JobId]
    refused: list[tuple[JobId, str]]
    skipped: list[JobId]


@on_shards_of_jobs
def move(
    actor: Actor,
    ids: Iterable[int],
    *,
    queue: str | None = None,
    job: JobOrName | None = None,
    reason: str = "",
) -> JobMove:
    """Give jobs that are not running another ``queue``, another ``job`` name, or both.

    They keep their id, time, priority, attempts, group, batch and dependencies. Quotas don't
    apply, because no job is added. A job that a worker postponed because it couldn't run it
    becomes due. If ``job`` has ``max_attempts=1``, their next attempt is the last.

    Raises:
        PermissionRequired: the actor may not move jobs.
        OperationError: an id, the queue or the reason is invalid, or ``job`` is not registered.
    """
    require(actor, MOVE_JOB)
    check_reason(reason)
    target = check_destination(queue, job)
    wanted = validate_job_ids(ids)
    results = retry_until_unlocked(
        ids_in_tenant_scope(actor, wanted),
        lambda missing: _move(actor, missing, queue, target, reason),
        lambda missing: lock_timeouts(movable(missing, target)),
    )
    handled = {
        job_id: result for job_id, result in results.items() if result.is_moved or result.refusal
    }
    return JobMove(
        moved=[result.id for result in handled.values() if result.is_moved],
        refused=[(result.id, result.refusal) for result in handled.values() if result.refusal],
        skipped=[job_id for job_id in wanted if job_id not in handled],
    )


def iter_moves(
    actor: Actor,
    wanted: UnfinishedFilter,
    *,
    queue: str | None = None,
    job: JobOrName | None = None,
    reason: str = "",
) -> Iterator[JobMove]:
    """Move the jobs that match a filter now, one batch per iteration. Raises like ``move``."""
    require(actor, MOVE_JOB)
    check_reason(reason)
    check_destination(queue, job)
    require_selection(wanted)
    batches = find_batches(actor, wanted)
    return (move(actor, ids, queue=queue, job=job, reason=reason) for ids in batches)


def check_destination(queue: str | None, job: JobOrName | None) -> JobDefinition | None:
    """Validate where jobs are to be moved, and return the definition of ``job``.

    Raises:
        OperationError: neither is given, the queue is invalid, or the job is not registered.
    """
    if queue is None and job is None:
        raise OperationError("Specify the new queue, the new job name, or both.")
    if queue is not None and (problems := queue_problems(queue)):
        raise OperationError(problems[0])
    return None if job is None else load_job(job)


def movable(ids: list[JobId], target: JobDefinition | None) -> QuerySet[ActiveJob]:
    """Return the jobs that are waiting, with their arguments only if they are to be renamed."""
    waiting = ActiveJob.objects.filter(pk__in=ids, locked_at=None).order_by("pk")
    return waiting if target else waiting.defer("payload", "meta")


def plan_moves(
    jobs: Sequence[ActiveJob],
    queue: str | None,
    target: JobDefinition | None,
    *,
    taken: set[tuple[int, str]],
    is_dry_run: bool = False,
) -> tuple[set[JobId], list[RenamedJob], dict[JobId, str]]:
    """Return the ids of the jobs to move, the new rows of renamed ones, and the refusals.

    Args:
        taken: the tenant and new unique key of each job that an earlier call has planned to
            rename. The keys of ``jobs`` are added to it.
        is_dry_run: write no argument files.
    """
    refused = dict.fromkeys(_on_other_shard(jobs, queue), OTHER_SHARD)
    rows: list[RenamedJob] = []
    if target:
        renamed = [job for job in jobs if job.job_name != target.name and job.pk not in refused]
        rows, misfits = plan_renames(renamed, target, taken=taken, is_dry_run=is_dry_run)
        refused |= misfits
    changing_queue = {JobId(job.pk) for job in jobs if queue and job.queue_name != queue}
    ids_to_move = (changing_queue - refused.keys()) | {row.id for row in rows}
    return ids_to_move, rows, refused


def _move(
    actor: Actor, ids: list[JobId], queue: str | None, target: JobDefinition | None, reason: str
) -> list[FoundForMove]:
    """Move the jobs that aren't locked. Each try is one transaction, which frees its locks."""
    with transaction.atomic(using=get_connection().alias):
        jobs = list(movable(ids, target).select_for_update(skip_locked=True, no_key=True))
        planned, renamed_rows, refused = plan_moves(jobs, queue, target, taken=set())
        if target and renamed_rows:
            refused |= _rename(renamed_rows, target)
        moved = {JobId(job.pk): job for job in jobs if job.pk in planned and job.pk not in refused}
        if queue:
            changing_queue = [pk for pk, job in moved.items() if job.queue_name != queue]
            move_jobs(get_connection(), changing_queue, queue)
        if moved or refused:
            record(
                actor,
                "move jobs",
                ids=sorted(moved),
                tenants={job.tenant_id for job in jobs},
                reason=reason,
                details=_audit_details(queue, target, refused),
            )
        _wake(moved.values(), queue)
        _end_postponements(moved.values())
        # Check the jobs' gates again after the commit. Unblocking skips locked rows, so it may
        # have missed these jobs while we had them locked.
        unblock_after_commit(gate for job in jobs if (gate := _gate_to_recheck(job)))
    locked = [JobId(job.pk) for job in jobs]
    return [FoundForMove(pk, is_moved=pk in moved, refusal=refused.get(pk, "")) for pk in locked]


def _audit_details(
    queue: str | None, target: JobDefinition | None, refused: dict[JobId, str]
) -> dict[str, object]:
    """Return the destination of a move, and the number of refused jobs for each reason."""
    details: dict[str, object] = {}
    if queue:
        details["queue"] = queue
    if target:
        details["job"] = target.name
    if refused:
        details["refused"] = Counter(refused.values())
    return details


def _on_other_shard(jobs: Sequence[ActiveJob], queue: str | None) -> list[JobId]:
    """Return the jobs whose new queue is neither on this shard nor on their old queue's shard."""
    if not queue:
        return []
    find_shard = cache(shard_for)
    ids = []
    for job in jobs:
        new_shard = find_shard(tenant=job.tenant_id, queue=queue)
        old_shard = find_shard(tenant=job.tenant_id, queue=job.queue_name)
        if new_shard not in {get_connection().alias, old_shard}:
            ids.append(JobId(job.pk))
    return ids


def _rename(rows: Sequence[RenamedJob], target: JobDefinition) -> dict[JobId, str]:
    """Rename locked jobs, and return the reason for each that was refused."""
    refused = {}
    if not _try_to_rename(rows, target):
        # Another transaction is enqueueing a job with one of the new unique keys. Rename the jobs
        # one by one, to refuse only those that conflict.
        refused = {row.id: DUPLICATE for row in rows if not _try_to_rename([row], target)}
    encrypt_steps([row.id for row in rows if row.id not in refused])
    return refused


def _try_to_rename(rows: Sequence[RenamedJob], target: JobDefinition) -> bool:
    """Rename all of the jobs, or none and return False if another transaction holds a key."""
    try:
        with key_lock_timeout():
            rename_jobs(
                get_connection(),
                rows,
                name=target.name,
                version=target.payload_version,
                runs_once=(target.max_attempts or get_settings().default_max_attempts) == 1,
            )
    except KeyLocked:
        return False
    return True


def _wake(moved: Iterable[ActiveJob], queue: str | None) -> None:
    due = (job for job in moved if job.status in {JobStatus.PENDING, JobStatus.BLOCKED})
    wake_queues(get_connection(), Counter(queue or job.queue_name for job in due))


def _end_postponements(moved: Iterable[ActiveJob]) -> None:
    """End the delay of the jobs that a worker couldn't run under their old name or queue."""
    # Select the jobs whose latest attempt lacked their code, key, files or migration.
    claims = {job.pk: job.claims for job in moved if job.status == JobStatus.RETRYABLE}
    tries = JobAttempt.objects.filter(job_id__in=claims, fingerprint__startswith=NEEDS_NEWER_CODE)
    ids = [JobId(pk) for pk, claim in tries.values_list("job_id", "claim") if claims[pk] == claim]
    if ids:
        due = reschedule_jobs(get_connection(), ids, at=None, delay=None)
        wake_queues(get_connection(), Counter(job.queue_name for job in due if job.queue_name))


def _gate_to_recheck(job: ActiveJob) -> str | None:
    """Return the gate at which a job is blocked, or else that of its group, if it has one."""
    if job.held_by:
        return job.held_by
    return f"{GROUP}{job.tenant_id}/{job.group_key}" if job.group_key else None
