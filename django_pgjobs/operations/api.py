"""The public functions and types of ``operations``.

The admin and the commands call ``actions`` directly. Nothing else changes a job for an operator.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from functools import partial
from types import EllipsisType
from typing import TYPE_CHECKING, Any, Literal, TypeAlias
from uuid import UUID, uuid4

from ..adapters.task_objects import Task, TaskResult
from ..definitions.gates.limits import Limit
from ..exceptions import OperationError
from ..handler.inspections import Inspection
from ..models import ActiveJob, CompletedJob, CronSchedule
from ..parsing import Duration
from ..parsing.tenants import Tenant
from ..producer.handles.enqueued import Batch, EnqueuedJob
from ..shards import ask_each
from ..states import JobStatus
from . import actions, bulk
from .access.actors import Actor, require
from .actions import (
    Cancellation,
    Purge,
    Redrive,
    batches,
    breakers,
    cloning,
    enqueueing,
    erasure,
    inspections,
    limit_keys,
    limits,
    moves,
    mutes,
    priorities,
    queues,
    reassignments,
    rescheduling,
    schedules,
    steps,
    tenant_caps,
    tenant_erasure,
    tenant_offboarding,
    workers,
)
from .actions.cancellations import cancel_with_children, raise_if_locked
from .actions.erasure import ERASE_JOB, Erasure, Person
from .actions.moves import JobMove
from .actions.priorities import Prioritization
from .actions.rescheduling import Rescheduling
from .actions.tenant_moves import Moved, TenantMove
from .actions.tenant_offboarding import Offboarding
from .bulk import Pace, Preview
from .filters import UnfinishedFilter, UnsuccessfulFilter, for_action, require_selection
from .inputs import (
    Filter,
    check_filter,
    read_bulk_options,
    read_duration,
    read_id,
    read_ids,
    read_pause_end,
)
from .tenant_inputs import resolve_tenant

if TYPE_CHECKING:
    from ..producer.jobs import Job
    from ..store.execute import JobId

__all__ = [
    "Actor",
    "Cancellation",
    "Erasure",
    "Inspection",
    "JobMove",
    "Moved",
    "Offboarding",
    "Pace",
    "Person",
    "Preview",
    "Prioritization",
    "Purge",
    "Redrive",
    "Rescheduling",
    "TenantMove",
    "UnfinishedFilter",
    "UnsuccessfulFilter",
    "cancel",
    "cancel_matching",
    "change_limit",
    "change_tenant",
    "clone",
    "close_breaker",
    "count_matching",
    "delete_schedule",
    "drain_worker",
    "enqueue",
    "erase",
    "erase_tenant",
    "force_stop",
    "inspect_job",
    "move",
    "move_matching",
    "mute_error",
    "offboard_tenant",
    "open_breaker",
    "pause",
    "pause_job",
    "pause_schedule",
    "pause_tenant",
    "preview_bulk_action",
    "prioritize",
    "probe_breaker",
    "purge",
    "put_schedule",
    "recover_jobs",
    "redrive",
    "redrive_from_step",
    "redrive_matching",
    "reschedule",
    "resume",
    "resume_job",
    "resume_schedule",
    "resume_tenant",
    "resume_worker",
    "run_schedule",
    "send_message",
    "set_target",
    "start_bulk_action",
    "stop_bulk_action",
    "unmute_error",
]

OneJob: TypeAlias = int | str | EnqueuedJob | TaskResult | ActiveJob | CompletedJob
Jobs: TypeAlias = OneJob | Iterable[OneJob]


# Jobs


def cancel(
    jobs: Jobs | Batch,
    *,
    reason: str = "",
    user: Actor = None,
    children: bool = False,
    skip_hooks: bool = False,
) -> Cancellation:
    """Cancel unfinished jobs, or a batch as a whole. Running jobs are asked to stop.

    With ``children``, also cancel the jobs that these workflows have enqueued. With
    ``skip_hooks``, run no ``on_failure`` hook of these jobs, or of the dependents and children
    that are cancelled with them.

    Raises:
        OperationError: another transaction keeps a job locked. The other jobs are cancelled.
    """
    # A child, or a batch's waiting member, is cancelled before it starts even if it is locked now.
    if isinstance(jobs, Batch):
        batch_id = read_id(jobs.id)
        result = batches.cancel_batch(
            user, batch_id, reason=reason, children=children, skip_hooks=skip_hooks
        )
        required = ActiveJob.objects.filter(batch_id=batch_id, status=JobStatus.RUNNING)
    else:
        ids = read_ids(jobs)
        action = cancel_with_children if children else actions.cancel
        result = action(user, ids, reason=reason, skip_hooks=skip_hooks)
        required = ActiveJob.objects.filter(pk__in=set(ids).intersection(result.skipped))
    raise_if_locked(user, result.skipped, required)
    return result


def force_stop(
    job: OneJob, *, run_again: bool = False, reason: str = "", user: Actor = None
) -> bool:
    """Cancel a running job at once, even if it is hung. Return False if it isn't running.

    A handler's process is killed and its coroutine cancelled. An abandoned thread may still run.
    With ``run_again``, the job becomes pending instead, and its dependents keep waiting for it.
    """
    return actions.force_stop(user, read_id(job), run_again=run_again, reason=reason)


def inspect_job(job: OneJob, *, timeout: Duration = 10, user: Actor = None) -> Inspection:
    """Wait for a running job's worker to send its stack and log. Not inside a transaction."""
    return inspections.inspect_job(user, read_id(job), timeout=read_duration(timeout))


def redrive(jobs: Jobs, *, reason: str = "", user: Actor = None) -> Redrive:
    """Retry dead or cancelled jobs manually. They keep their ids and get new attempts."""
    return actions.redrive(user, read_ids(jobs), reason=reason)


def redrive_from_step(job: OneJob, step: str, *, reason: str = "", user: Actor = None) -> Redrive:
    """Redrive a dead or cancelled job, and run ``step`` and all later steps again."""
    return steps.redrive_from_step(user, read_id(job), step, reason=reason)


def send_message(
    job: OneJob,
    name: str,
    value: Any = None,
    *,
    key: str | int | UUID | None = None,
    reason: str = "",
    user: Actor = None,
) -> bool:
    """Like ``EnqueuedJob.send`` with ``even_if_dead``. The audit log gets only the name."""
    return steps.send_message(user, read_id(job), name, value, key=key, reason=reason)


def reschedule(
    jobs: Jobs,
    *,
    at: datetime | str | None = None,
    delay: Duration | None = None,
    reason: str = "",
    user: Actor = None,
) -> Rescheduling:
    """Run waiting jobs ``at`` another time or after a ``delay``. With neither, run them now."""
    return rescheduling.reschedule(user, read_ids(jobs), at=at, delay=delay, reason=reason)


def prioritize(
    jobs: Jobs, priority: int, *, reason: str = "", user: Actor = None
) -> Prioritization:
    """Change the priority of unfinished jobs."""
    return priorities.prioritize(user, read_ids(jobs), priority, reason=reason)


def move(
    jobs: Jobs,
    *,
    queue: str | None = None,
    job: Job[..., Any] | Task | str | None = None,
    tenant: Tenant | None = None,
    tenant_by: bool = False,
    reason: str = "",
    user: Actor = None,
) -> JobMove:
    """Move waiting jobs to another ``queue``, another ``job`` name, or both.

    Or give them another ``tenant``, or with ``tenant_by`` the one that their argument names.
    """
    if tenant is None and not tenant_by:
        return moves.move(user, read_ids(jobs), queue=queue, job=job, reason=reason)
    new = reassignments.read_new_tenant(user, tenant, tenant_by=tenant_by, others=(queue, job))
    return reassignments.reassign(user, read_ids(jobs), new, reason=reason)


def move_matching(
    matching: UnfinishedFilter,
    *,
    queue: str | None = None,
    job: Job[..., Any] | Task | str | None = None,
    tenant: Tenant | None = None,
    tenant_by: bool = False,
    reason: str = "",
    user: Actor = None,
) -> JobMove:
    """Move the jobs that match now. Outside a transaction, each batch commits separately.

    With ``tenant_by``, the ``unique_for`` keys of completed jobs are copied to their tenants too.
    """
    wanted = check_filter(matching, UnfinishedFilter)
    if tenant is None and not tenant_by:
        return JobMove.sum(moves.iter_moves(user, wanted, queue=queue, job=job, reason=reason))
    new = reassignments.read_new_tenant(user, tenant, tenant_by=tenant_by, others=(queue, job))
    return reassignments.reassign_matching(user, wanted, new, reason=reason)


def enqueue(
    job: Job[..., Any] | Task | str,
    arguments: Mapping[str, Any] | None = None,
    *,
    reason: str = "",
    user: Actor = None,
    **options: Any,
) -> EnqueuedJob:
    """Enqueue a job with the ``options`` of ``using()``.

    The current tenant applies only if you pass ``tenant=None``.
    """
    job_arguments = {} if arguments is None else arguments
    return enqueueing.enqueue_job(user, job, job_arguments, reason=reason, **options)


def clone(
    job: OneJob,
    arguments: Mapping[str, Any] | None = None,
    *,
    reason: str = "",
    user: Actor = None,
) -> EnqueuedJob:
    """Enqueue a copy of a job that can start now. ``arguments`` replaces all of its arguments."""
    return cloning.clone(user, read_id(job), arguments, reason=reason)


def purge(jobs: Jobs, *, reason: str = "", user: Actor = None) -> Purge:
    """Permanently delete jobs and their attempts. Running jobs are skipped."""
    return actions.purge(user, read_ids(jobs), reason=reason)


def erase(
    person: Person, *, reason: str = "", user: Actor = None, all_files: bool = False
) -> Erasure:
    """Erase a person's data from all jobs, and cancel the unfinished ones. Safe to repeat.

    ``all_files`` also deletes the argument files that another copy of the database has written.
    """
    return erasure.erase(user, person, reason=reason, all_files=all_files)


def count_matching(matching: Filter, *, user: Actor = None) -> int:
    """Count the jobs that match a filter."""
    return actions.count_matching(user, check_filter(matching))


def cancel_matching(
    matching: UnfinishedFilter, *, reason: str = "", user: Actor = None, skip_hooks: bool = False
) -> Cancellation:
    """Cancel the jobs that match now. Outside a transaction, each batch commits separately.

    Raises:
        OperationError: another transaction keeps a job locked. The other jobs are cancelled.
    """
    result = actions.cancel_matching(
        user, check_filter(matching, UnfinishedFilter), reason=reason, skip_hooks=skip_hooks
    )
    raise_if_locked(user, result.skipped, ActiveJob.objects.all())
    return result


def redrive_matching(
    matching: UnsuccessfulFilter,
    *,
    rate: float | None = None,
    reason: str = "",
    user: Actor = None,
) -> Redrive:
    """Redrive the jobs that match now, at most ``rate`` per second. Blocks until it is done."""
    return actions.redrive_matching(
        user, check_filter(matching, UnsuccessfulFilter), rate=rate, reason=reason
    )


def preview_bulk_action(
    matching: Filter,
    *,
    action: Literal["cancel", "redrive", "reschedule", "replay", "move", "purge"] | None = None,
    at: datetime | str | None = None,
    queue: str | None = None,
    job: Job[..., Any] | Task | str | None = None,
    user: Actor = None,
) -> Preview:
    """Count the jobs that match, and those that ``start_bulk_action`` would skip. Only reads.

    ``action`` defaults to ``"cancel"`` for unfinished jobs, and to ``"redrive"`` for the others.
    """
    matching = check_filter(matching)
    name = action or bulk.default_action(matching)
    matching = for_action(name, matching)
    return bulk.preview(user, matching, name, **read_bulk_options(name, matching, at, queue, job))


def start_bulk_action(
    action: Literal["cancel", "redrive", "reschedule", "replay", "move", "purge"],
    matching: Filter,
    *,
    at: datetime | str | None = None,
    queue: str | None = None,
    job: Job[..., Any] | Task | str | None = None,
    pace: Pace = bulk.ALL_AT_ONCE,
    reason: str = "",
    user: Actor = None,
) -> int:
    """Have the maintenance process apply an action to the jobs that match now; return its id.

    ``at`` is the new time for ``"reschedule"``, and defaults to now. ``"move"`` takes a new
    ``queue``, a new ``job`` name, or both. ``"replay"`` runs the handlers of waiting workflows
    now, and ends no wait that is still in their code.
    """
    matching = for_action(action, check_filter(matching))
    options = read_bulk_options(action, matching, at, queue, job)
    require_selection(matching)
    ask = partial(bulk.ask, reason=reason, options=options, pace=pace, request_id=uuid4().hex)
    ids_by_shard = ask_each(
        lambda: ask(user, action, matching, total=bulk.count_jobs(user, matching).count).pk
    )
    return int(next(iter(ids_by_shard.values())))


def stop_bulk_action(action_id: int, *, reason: str = "", user: Actor = None) -> bool:
    """Stop a bulk action after its current batch. Return False if it had already finished."""
    return bulk.stop(user, read_id(action_id), reason=reason)


# Queues, job names, limits, breakers, schedules, workers and errors


def pause(
    queue: str, *, until: datetime | str | None = None, reason: str = "", user: Actor = None
) -> bool:
    """Stop starting a queue's jobs; running ones continue. The queue doesn't have to exist yet.

    Returns False if it was already paused. Nothing changes then, including ``until``.
    """
    return actions.pause(user, queue, reason=reason, until=read_pause_end(until))


def resume(queue: str, *, reason: str = "", user: Actor = None) -> bool:
    """Resume a queue. Return False if it wasn't paused."""
    return actions.resume(user, queue, reason=reason)


def pause_job(
    job: Job[..., Any] | Task | str,
    *,
    until: datetime | str | None = None,
    reason: str = "",
    user: Actor = None,
) -> bool:
    """Stop starting the jobs with one name, in all queues. Return False if it was paused."""
    return actions.pause_job(user, job, reason=reason, until=read_pause_end(until))


def resume_job(job: Job[..., Any] | Task | str, *, reason: str = "", user: Actor = None) -> bool:
    """Resume the jobs with one name. Return False if it wasn't paused."""
    return actions.resume_job(user, job, reason=reason)


def set_target(
    queue: str, target: Duration | None, *, reason: str = "", user: Actor = None
) -> None:
    """Set how long a queue's jobs may wait before that is a problem. None means five minutes."""
    queues.set_target(user, queue, target, reason=reason)


def change_limit(
    limit: Limit | str,
    *,
    concurrency: int | EllipsisType | None = ...,
    per_period: int | EllipsisType | None = ...,
    tenant: Tenant | EllipsisType = ...,
    key: object = ...,
    resume: bool = False,
    reason: str = "",
    user: Actor = None,
) -> None:
    """Override a limit's concurrency, its rate, or both.

    ``per_period`` counts jobs per declared period, or per minute if the limit declares no rate.
    0 lets no job start, and None removes the override. An override survives deploys.
    ``resume`` ends the wait after a job has raised ``LimitExhausted``.

    The change applies to all jobs, unless you pass ``tenant`` for a limit with ``per_tenant``, or
    ``key`` for one with ``by``. A key is that argument's value, or a tuple if there are several.
    The narrowest override applies, but a 0 in a wider one still pauses the jobs.
    """
    overrides = {"concurrency": concurrency, "per_period": per_period}
    numbers = {option: number for option, number in overrides.items() if number is not ...}
    if not (numbers or resume):
        raise OperationError("Pass concurrency, per_period or both, or resume=True.")
    name = limit.name if isinstance(limit, Limit) else limit
    if tenant is ... and key is ...:
        limits.override_limit(user, name, reason, resume=resume, **numbers)
    else:
        stored_key = limit_keys.stored_key(limit, tenant=tenant, key=key)
        limit_keys.override_key(user, name, stored_key, reason, resume=resume, **numbers)


def open_breaker(name: str, *, reason: str = "", user: Actor = None) -> None:
    """Open a circuit breaker. Its jobs stay blocked until you close or probe it."""
    actions.open_breaker(user, name, reason=reason)


def close_breaker(name: str, *, reason: str = "", user: Actor = None) -> None:
    """Close a circuit breaker, so that its jobs run again."""
    actions.close_breaker(user, name, reason=reason)


def probe_breaker(name: str, *, reason: str = "", user: Actor = None) -> None:
    """Let a few jobs through an open circuit breaker now. It closes if they succeed."""
    breakers.probe_breaker(user, name, reason=reason)


def put_schedule(
    job: Job[..., Any] | Task | str,
    *,
    name: str,
    arguments: Mapping[str, Any] | None = None,
    reason: str = "",
    user: Actor = None,
    **options: Any,
) -> CronSchedule:
    """Create or update a schedule that isn't declared in code, such as one per tenant.

    ``options`` are the fields of ``ScheduleOptions``. Invalid ones raise ``InvalidSchedule``.
    """
    return schedules.put_schedule(
        user, job, name=name, arguments=arguments, reason=reason, **options
    )


def delete_schedule(
    name: str, *, tenant: Tenant | EllipsisType = ..., reason: str = "", user: Actor = None
) -> bool:
    """Delete a schedule that isn't declared in code. Return False if it doesn't exist.

    A tenant's schedule needs ``tenant``, even if its job has ``tenant_by``. Without it, a name
    that only tenants have raises ``OperationError``. Jobs that were already enqueued still run.
    """
    return schedules.delete_schedule(user, name, tenant=tenant, reason=reason)


def run_schedule(schedule_id: int, *, reason: str = "", user: Actor = None) -> JobId:
    """Enqueue a schedule's job now, and return the job's id."""
    return schedules.run_schedule(user, read_id(schedule_id), reason=reason)


def pause_schedule(schedule_id: int, *, reason: str = "", user: Actor = None) -> bool:
    """Pause a schedule. Return False if it was already paused."""
    return schedules.pause_schedule(user, read_id(schedule_id), reason=reason)


def resume_schedule(schedule_id: int, *, reason: str = "", user: Actor = None) -> bool:
    """Resume a schedule without catching up. Return False if it wasn't paused."""
    return schedules.resume_schedule(user, read_id(schedule_id), reason=reason)


def drain_worker(worker_id: str, *, reason: str = "", user: Actor = None) -> bool:
    """Have a worker finish its jobs and claim no more. Return False if it was already draining."""
    return workers.drain_worker(user, worker_id, reason=reason)


def resume_worker(worker_id: str, *, reason: str = "", user: Actor = None) -> bool:
    """Let a drained worker claim jobs again. Return False if it wasn't draining."""
    return workers.resume_worker(user, worker_id, reason=reason)


def recover_jobs(worker_id: str, *, reason: str = "", user: Actor = None) -> list[JobId]:
    """Expire an unresponsive worker's leases now, so its jobs are retried; return their ids."""
    return workers.run_jobs_of(user, worker_id, reason=reason)


def mute_error(fingerprint: str, *, reason: str = "", user: Actor = None) -> None:
    """Stop reporting an error group as a problem, until a new release or a tenfold increase."""
    mutes.mute(user, fingerprint, reason=reason)


def unmute_error(fingerprint: str, *, reason: str = "", user: Actor = None) -> None:
    """Report a muted error group as a problem again."""
    mutes.unmute(user, fingerprint, reason=reason)


# Tenants


def pause_tenant(
    tenant: Tenant, *, until: datetime | str | None = None, reason: str = "", user: Actor = None
) -> bool:
    """Stop starting a tenant's jobs; running ones continue. ``tenant`` may also be its name.

    A second pause can extend the first, but never shortens it. Returns False if nothing changed.
    """
    return tenant_caps.pause_tenant(user, tenant, reason=reason, until=read_pause_end(until))


def resume_tenant(tenant: Tenant, *, reason: str = "", user: Actor = None) -> bool:
    """Resume a tenant, with the cap that it had. Return False if it wasn't paused."""
    return tenant_caps.resume_tenant(user, tenant, reason=reason)


def change_tenant(
    tenant: Tenant,
    *,
    cap: int | EllipsisType | None = ...,
    weight: int | EllipsisType | None = ...,
    reason: str = "",
    user: Actor = None,
) -> None:
    """Set how many of a tenant's jobs may run at once, its fair-share weight, or both.

    None restores the default. A paused tenant stays paused, and gets the cap when it is resumed.
    """
    given = {"cap": cap, "weight": weight}
    numbers = {name: number for name, number in given.items() if number is not ...}
    tenant_caps.change_tenant(user, tenant, reason=reason, **numbers)


def offboard_tenant(
    tenant: Tenant,
    *,
    timeout: Duration = 60,
    run_hooks: bool = False,
    dry_run: bool = False,
    reason: str = "",
    user: Actor = None,
) -> Offboarding:
    """Pause a tenant, delete its schedules, cancel its jobs, and then delete its settings.

    Waits up to ``timeout`` for running jobs, but not inside a transaction. The ``on_failure``
    hooks of its jobs run only with ``run_hooks``. ``dry_run`` returns what would be removed.
    """
    return tenant_offboarding.offboard_tenant(
        user,
        tenant,
        timeout=read_duration(timeout),
        run_hooks=run_hooks,
        dry_run=dry_run,
        reason=reason,
    )


def erase_tenant(
    tenant: Tenant, *, reason: str = "", user: Actor = None, all_files: bool = False
) -> Erasure:
    """Erase all that a tenant's jobs stored, cancel the unfinished ones, and delete its schedules.

    Safe to repeat. ``all_files`` is as in ``erase``.
    """
    require(user, ERASE_JOB)
    tenant_id = resolve_tenant(user, tenant)
    return tenant_erasure.erase_tenant(user, tenant_id, reason=reason, all_files=all_files)
