"""Predict which jobs an action would skip, for previews, dry runs and ``pgjobs_why``.

These functions use the actions' own rules, but only read. Running an action and rolling it back
would lock its jobs, and workers and other operators' actions would skip them meanwhile.

Each action has a function that returns its ``Forecast``.

A job *comes back* when a redrive makes it unfinished again, either because it was selected or
because it depends on a job that was. A *hook* is a job's ``on_failure`` job.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Final, NamedTuple, TypeAlias

from django.db import InterfaceError, InternalError, OperationalError
from django.utils.translation import gettext_noop

from ...conf import first_shard, get_connection
from ...exceptions import JobInterrupted, JobTimeout, LeaseLost, PoisonPill, ProcessDied
from ...models import ActiveJob, CompletedJob
from ...models.celery import CeleryChord
from ...models.internal import JobDependency, JobHook
from ...models.steps import current_waits
from ...producer.keys.former_names import job_aliases_json
from ...schema.job_meta import PREDECESSOR, TASK_ID
from ...states import EXPIRED_FINGERPRINT, SETTLE, JobStatus
from ...store.execute import JobId
from ...store.gates.dependencies import (
    find_busy_fallbacks,
    find_contended,
    find_dependents,
    find_unmet,
)
from ...store.keys.restarts import HolderState, read_outgoing
from ...store.maintenance.deleted_runs import list_deleted_fallbacks
from ...store.operations.redrives import check_redrives, find_expiring_jobs
from ..privacy.erased_tasks import task_outline
from ..renaming import SUPERSEDED
from .moves import check_destination, movable, plan_moves
from .redrives import MAX_DEPENDENTS
from .restart_forecasts import find_restarts
from .selection import BATCH, batched
from .step_forecasts import notes_on_steps

#: Job ids on the current shard, in the batches in which the action gets them.
Batches: TypeAlias = Iterable[list[JobId]]

#: Job ids, each with a sentence about that job.
Remarks: TypeAlias = Iterable[tuple[JobId, str]]

RUNNING: Final = gettext_noop("The job is running.")
FINISHED: Final = gettext_noop("The job has finished.")
EXPIRING: Final = gettext_noop("The job expires before that time.")
SUSPENDED: Final = gettext_noop("The workflow continues when its wait is over.")
NOT_WAITING: Final = gettext_noop("The job is not a waiting workflow.")
ALREADY_THERE: Final = gettext_noop("The job is already there.")
NOT_FAILED: Final = gettext_noop("The job is neither dead nor cancelled.")
ERASED: Final = gettext_noop("Its arguments were erased, so it can't be retried.")
KEY_HELD: Final = gettext_noop("Another job holds its idempotency key.")
BUSY_FALLBACK: Final = gettext_noop("Its fallback is under way.")
UNMET: Final = gettext_noop(
    "A retry would not run it, because its dependencies are still not met."
)
DEPENDENT: Final = gettext_noop("It is a dependent that comes back too, and waits again.")
CANCELLED_AGAIN: Final = gettext_noop("It won't run: an unmet dependency cancels it again.")
FALLBACK_RAN: Final = gettext_noop("Its fallback has already run. Check that before you retry.")
RESTARTED: Final = gettext_noop("A later job has restarted the work. A retry may repeat it.")
STARTS_HOOK: Final = gettext_noop("Cancelling it enqueues its on_failure job.")
CHORD_LOST: Final = gettext_noop(
    "Its chord has expired or is in another result backend, so a retry can't be relied on to "
    "run the body. Send the chord again."
)
INTERRUPTED: Final = gettext_noop(
    "The handler may already have done its work. Check that before you retry."
)
OUT_OF_ORDER: Final = gettext_noop(
    "Later jobs of the same group, or later events with the same key, may have run already. "
    "Check that a retry won't undo their work."
)

#: After these errors, it is unknown how far the handler got. Django raises its own in an outage.
INTERRUPTIONS: Final = frozenset(
    f"{error.__module__}.{error.__qualname__}"
    for error in {JobInterrupted, JobTimeout, LeaseLost, PoisonPill, ProcessDied}
    | {InterfaceError, InternalError, OperationalError}
)


class Forecast(NamedTuple):
    """The jobs that an action would skip and why, and warnings about those it would change."""

    skips: Remarks
    notes: Remarks = ()


def forecast_cancel(batches: Batches, *, skip_hooks: bool = False) -> Forecast:
    """Return the jobs that it is too late to cancel, and notes on those that start a hook."""
    too_late: list[JobId] = []
    with_hook: list[JobId] = []
    names = [] if skip_hooks else names_with_hooks()
    for ids in batches:
        finished = {pk for pk, why in _running_or_finished(ids) if why == FINISHED}
        # A job that was cancelled because of its parents can still be cancelled manually, which
        # keeps it from coming back when they are redriven. ``find_contended`` returns such jobs.
        too_late += sorted(finished - find_contended(get_connection(), finished).keys())
        jobs = ActiveJob.objects.filter(pk__in=ids, job_name__in=names)
        hooked_ids = set(map(JobId, jobs.values_list("pk", flat=True)))
        outgoing = read_outgoing(get_connection(), hooked_ids)
        # A job is on standby while it waits for a job with its key that is being cancelled. If it
        # ends before that job, it runs no hook.
        with_hook += sorted(pk for pk in hooked_ids if outgoing.get(pk) is not HolderState.STANDBY)
    return Forecast([(pk, FINISHED) for pk in too_late], [(pk, STARTS_HOOK) for pk in with_hook])


def names_with_hooks() -> list[str]:
    """Return the names of the jobs that declare ``on_failure``."""
    # Leave out SETTLE, our own hook, which tells Celery that a task has ended.
    return list(JobHook.objects.exclude(hook_name=SETTLE).values_list("pk", flat=True))


def forecast_purge(batches: Batches) -> Forecast:
    """Return the jobs that ``purge`` would skip."""
    return Forecast(
        (pk, why) for ids in batches for pk, why in _running_or_finished(ids) if why == RUNNING
    )


def forecast_reschedule(batches: Batches, at: datetime | str | None = None) -> Forecast:
    """Return the jobs that ``reschedule`` would skip. As text, ``at`` is in ISO 8601 format."""
    skips: dict[JobId, str] = {}
    for ids in batches:
        # If several reasons apply to a job, the last one counts.
        skips |= dict.fromkeys(find_expiring_jobs(get_connection(), ids, at=at), EXPIRING)
        skips |= {JobId(wait.job_id): SUSPENDED for wait in current_waits(job_id__in=ids)}
        skips |= dict(_running_or_finished(ids))
    return Forecast(skips.items())


def forecast_replay(batches: Batches) -> Forecast:
    """Return the jobs that ``replay_workflows`` would skip."""
    skips: list[tuple[JobId, str]] = []
    for ids in batches:
        waiting = set(current_waits(job_id__in=ids).values_list("job_id", flat=True))
        skips += ((pk, NOT_WAITING) for pk in ids if pk not in waiting)
    return Forecast(skips)


def forecast_move(batches: Batches, queue: str | None = None, job: str | None = None) -> Forecast:
    """Return the jobs that ``move`` would skip or refuse.

    Without a destination, return only those that can't be moved anywhere.
    """
    skips: list[tuple[JobId, str]] = []
    taken_keys: set[tuple[int, str]] = set()
    for ids in batches:
        skips += _running_or_finished(ids)
        if queue or job:
            target = check_destination(queue, job)
            jobs = list(movable(ids, target))
            moved, _, refused = plan_moves(jobs, queue, target, taken=taken_keys, is_dry_run=True)
            unmoved = (JobId(row.pk) for row in jobs if row.pk not in moved)
            skips += ((pk, refused.get(pk, ALREADY_THERE)) for pk in unmoved)
    return Forecast(skips)


def forecast_redrive(batches: Batches) -> Forecast:
    """Return the jobs that ``redrive`` would skip, and notes on those that it would bring back."""
    selected: set[JobId] = set()
    # The jobs that would come back, with the idempotency key that each would take.
    coming_back: dict[JobId, str | None] = {}
    skipped: dict[JobId, str] = {}
    for batch in batches:
        selected.update(batch)
        ids = [pk for pk in batch if pk not in coming_back]
        # Jobs with a failed parent are skipped, unless they come back with that parent below.
        with_failed_parent = dict.fromkeys(find_unmet(get_connection(), ids), UNMET)
        redriven, refused = _check_redrivable(
            [pk for pk in ids if pk not in with_failed_parent], coming_back
        )
        coming_back |= redriven
        dependents, refused_dependents = _check_dependents(list(redriven), coming_back)
        coming_back |= dependents
        for pk, why in (with_failed_parent | refused).items():
            # If a selected job was also refused as a dependent, report that reason.
            skipped[pk] = refused_dependents.get(pk, why)
    skips = ((pk, why) for pk, why in skipped.items() if pk not in coming_back)
    return Forecast(skips, _notes_on_redrive(set(coming_back), selected))


def _check_dependents(
    parent_ids: list[JobId], coming_back: dict[JobId, str | None]
) -> tuple[dict[JobId, str | None], dict[JobId, str]]:
    """Like ``_check_redrivable``, for the dependents of jobs that would come back."""
    refused_dependents: dict[JobId, str] = {}
    # If a dependent can't come back, search again without it, because its own dependents can't
    # come back either.
    while dependent_ids := find_dependents(
        get_connection(),
        parent_ids,
        without={*refused_dependents, *coming_back},
        limit=MAX_DEPENDENTS,
    ):
        dependents, refused = _check_redrivable(dependent_ids, coming_back)
        if not refused:
            return dependents, refused_dependents
        refused_dependents |= refused
    return {}, refused_dependents


def _notes_on_redrive(coming_back: set[JobId], selected: set[JobId]) -> Remarks:
    """Yield the warnings about the jobs that would come back. A job may have several."""
    runnable = set(coming_back)
    for ids in batched(sorted(coming_back), BATCH):
        for pk, failed_id in sorted(find_unmet(get_connection(), ids, manual=True).items()):
            # The job would be cancelled again, unless its failed parent would run again too.
            if failed_id not in runnable:
                runnable.remove(pk)
                yield pk, CANCELLED_AGAIN
        yield from ((pk, RESTARTED) for pk in find_restarts(selected.intersection(ids)))
        yield from ((pk, DEPENDENT) for pk in ids if pk in runnable and pk not in selected)
        jobs = list(CompletedJob.objects.filter(pk__in=ids).defer("payload", "meta", "log"))
        yield from ((JobId(job.pk), INTERRUPTED) for job in jobs if was_interrupted(job))
        yield from ((pk, FALLBACK_RAN) for pk in find_started_fallbacks(jobs))
        yield from ((JobId(job.pk), OUT_OF_ORDER) for job in jobs if job.group_key is not None)
        yield from notes_on_steps(jobs)
        yield from ((pk, CHORD_LOST) for pk in find_lost_chord_members(ids))


def find_lost_chord_members(ids: list[JobId]) -> list[JobId]:
    """Return the Celery tasks that lead to a chord which our result backend doesn't have."""
    groups: dict[JobId, str] = {}
    for job in CompletedJob.objects.filter(pk__in=ids, meta__has_key=TASK_ID).defer("log"):
        # The outline has the task's id, and its chain and chord without arguments.
        task = task_outline(job) or {}
        # The task itself may be in a chord, or a later task in its chain may be.
        for step in (task, *(link["options"] for link in task.get("chain") or ())):
            if step.get("chord"):
                groups[JobId(job.pk)] = step.get("group") or step.get("group_id") or ""
    chords = CeleryChord.objects.using(first_shard()).exclude(size=None)
    stored_groups = set(chords.filter(pk__in=groups.values()).values_list("pk", flat=True))
    return [pk for pk, group in groups.items() if group not in stored_groups]


def was_interrupted(job: CompletedJob) -> bool:
    """Return whether a job's handler was cut short, perhaps after it had done its work."""
    if job.fingerprint == EXPIRED_FINGERPRINT:
        # Judge an expired job by its error alone. A Celery task is claimed before it turns out to
        # have expired, so a claim doesn't show that its handler ran.
        return job.error_class in INTERRUPTIONS
    # A redrive clears started_at, but not the claims.
    has_run = job.started_at is not None or (job.generation > 0 and job.claims > 0)
    return job.error_class in INTERRUPTIONS or (job.status == JobStatus.CANCELLED and has_run)


def find_started_fallbacks(jobs: list[CompletedJob]) -> dict[JobId, int]:
    """Map each job to a fallback that has started because the job or its batch failed."""
    # A fallback's parent is either the job or its batch. The job comes last, so that its own
    # fallback wins if both have one.
    job_and_parent_ids = []
    for job in jobs:
        if job.batch_id:
            job_and_parent_ids.append((job.pk, job.batch_id))
        job_and_parent_ids.append((job.pk, job.pk))
    fallback_by_parent = _find_started_by_parent({parent for _, parent in job_and_parent_ids})
    return {
        JobId(job_id): fallback_by_parent[parent]
        for job_id, parent in job_and_parent_ids
        if parent in fallback_by_parent
    }


def _find_started_by_parent(parent_ids: set[int]) -> dict[int, int]:
    """Map jobs and batches to a fallback of theirs that has started, even if it was deleted."""
    # Leave out ``on_failure`` hooks, whose dependency rows have a status.
    edges = JobDependency.objects.filter(wants="failure", status__isnull=True)
    edges = edges.filter(parent_id__in=parent_ids)
    pairs = list(edges.values_list("parent_id", "job_id")[:MAX_DEPENDENTS])
    fallback_ids = [fallback_id for _parent_id, fallback_id in pairs]
    started: set[int] = set()
    for model in (ActiveJob, CompletedJob):
        started_jobs = model.objects.filter(pk__in=fallback_ids, started_at__isnull=False)
        # A restarted job's successor also waits for its failure, but isn't a fallback.
        rows = started_jobs.values_list("pk", f"meta__{PREDECESSOR}")
        started.update(pk for pk, predecessor in rows if not predecessor)
    fallbacks = list_deleted_fallbacks(get_connection(), parent_ids)
    fallbacks |= {parent_id: pk for parent_id, pk in pairs if pk in started}
    return fallbacks


def _check_redrivable(
    ids: list[JobId], coming_back: dict[JobId, str | None]
) -> tuple[dict[JobId, str | None], dict[JobId, str]]:
    """Check which of these jobs can be redriven in addition to those in ``coming_back``.

    Returns:
        The idempotency key of each job that can, and the reason for each that can't.
    """
    accepted = {}
    refused = dict.fromkeys(ids, str(NOT_FAILED))
    taken_keys = set(coming_back.values())
    busy = find_busy_fallbacks(get_connection(), ids)
    for job in check_redrives(get_connection(), ids, job_aliases_json()):
        if job.is_erased:
            refused[job.id] = ERASED
        elif job.id in busy:
            refused[job.id] = BUSY_FALLBACK
        # Its key is taken by a stored job, or by one that this redrive would bring back first.
        elif job.holder_id or (job.key and job.key in taken_keys):
            refused[job.id] = SUPERSEDED if job.is_superseded else KEY_HELD
        else:
            del refused[job.id]
            accepted[job.id] = job.key
            taken_keys.add(job.key)
    return accepted, refused


def _running_or_finished(ids: list[JobId]) -> Remarks:
    """Yield the jobs that are running or finished, each with the sentence that says so."""
    statuses = dict(ActiveJob.objects.filter(pk__in=ids).values_list("pk", "status"))
    for job_id in ids:
        if job_id not in statuses:
            yield job_id, FINISHED
        elif statuses[job_id] == JobStatus.RUNNING:
            yield job_id, RUNNING
