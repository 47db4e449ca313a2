"""The operator actions on jobs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, TypeAlias
from uuid import UUID, uuid4

from ...adapters.task_objects import Task, TaskResult
from ...handler.inspections import Inspection
from ...models import ActiveJob, CompletedJob
from ...producer.handles.enqueued import Batch, EnqueuedJob
from ...shards import ask_each
from ...utils.parsing import Duration
from ...utils.parsing.tenants import Tenant
from .. import actions, bulk
from ..access.actors import Actor
from ..actions import (
    Cancellation,
    Purge,
    Redrive,
    batches,
    cloning,
    enqueueing,
    erasure,
    inspections,
    moves,
    priorities,
    reassignments,
    rescheduling,
    steps,
)
from ..actions.cancellations import cancel_with_children
from ..actions.erasure import Erasure, Person
from ..actions.moves import JobMove
from ..actions.priorities import Prioritization
from ..actions.rescheduling import Rescheduling
from ..bulk import Pace, Preview
from ..filters import UnfinishedFilter, UnsuccessfulFilter, require_selection
from ..inputs import (
    Filter,
    check_filter,
    read_bulk_options,
    read_duration,
    read_id,
    read_ids,
)

if TYPE_CHECKING:
    from ...producer.jobs import Job

OneJob: TypeAlias = int | str | EnqueuedJob | TaskResult | ActiveJob | CompletedJob
Jobs: TypeAlias = OneJob | Iterable[OneJob]


def cancel(
    jobs: Jobs | Batch, *, reason: str = "", user: Actor = None, children: bool = False
) -> Cancellation:
    """Cancel unfinished jobs, or a batch as a whole. Running jobs are asked to stop.

    With ``children``, also cancel the jobs that these workflows have enqueued.
    """
    if isinstance(jobs, Batch):
        return batches.cancel_batch(user, read_id(jobs.id), reason=reason, children=children)
    action = cancel_with_children if children else actions.cancel
    return action(user, read_ids(jobs), reason=reason)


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
    """Like ``EnqueuedJob.send``. The audit log gets the message's name, but not its value."""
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
    matching: UnfinishedFilter, *, reason: str = "", user: Actor = None
) -> Cancellation:
    """Cancel the jobs that match now. Outside a transaction, each batch commits separately."""
    return actions.cancel_matching(user, check_filter(matching, UnfinishedFilter), reason=reason)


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
    action: Literal["cancel", "redrive", "reschedule", "move", "purge"] | None = None,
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
    return bulk.preview(user, matching, name, **read_bulk_options(name, matching, at, queue, job))


def start_bulk_action(
    action: Literal["cancel", "redrive", "reschedule", "move", "purge"],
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
    ``queue``, a new ``job`` name, or both.
    """
    matching = check_filter(matching)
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
