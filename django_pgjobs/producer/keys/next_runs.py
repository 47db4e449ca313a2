"""Handle a running job that enqueues a job with its own unique key.

Ordinarily that enqueue would be a duplicate, and return the running job, which is the *caller*.
There are two special cases, which origins.py tells apart:

- The handler asks for a *next run*: it enqueues itself for later, or with other arguments.
- The handler saves a row, and a signal receiver enqueues the job again as a side effect. That is a
  *rerun*, and could loop forever. Consecutive reruns are counted in a *streak*, which has a limit
  (definitions/attempts/reruns.py).

The new job is linked to the run that enqueued it, so cancelling that run also cancels it.

``job.key_policy`` is None unless the job uses ``unique_for``, ``debounce`` or ``replace``. Without
those, a next run needs the setting ``UNIQUE_NEXT_RUN`` or ``using(allow_rerun=True)``. It then
supersedes nothing, so the running job keeps its retries and steps.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta

from django.db.backends.base.base import BaseDatabaseWrapper

from ...conf import get_settings
from ...definitions.arguments.payloads import encode
from ...definitions.attempts.chunks import ChunkedJob
from ...definitions.attempts.context import JobContext, rerun_state, running_job
from ...definitions.attempts.reruns import Streak, extend_streak, streak_in
from ...definitions.attempts.timeouts import monotonic
from ...definitions.definition import JobDefinition
from ...definitions.registry import registry
from ...schema.job_meta import PREVIOUS_RUN, RERUNS, parse_meta
from ...store.enqueue import NewJob
from ...store.execute import JobId
from ...store.keys import OwnJob, find_duplicates, match_keys, read_own_jobs
from ..enqueue_requests import EnqueueRequest, at_position
from ..guards.mistakes import warn_absorbed
from ..options import EnqueueOptions
from .claimed_arguments import has_other_arguments, has_other_values
from .former_names import copies_under_former_names, under_all_names
from .origins import Origin, find_origin, own_caller


def note_origin(job: NewJob, definition: JobDefinition, options: EnqueueOptions) -> None:
    """Record how to treat a new job if the running job turns out to have the same key.

    That depends on which code enqueues it. It may be a next run that the handler asked for
    (``may_be_next_run``), or a side effect that could loop (``may_repeat_caller``).
    """
    if job.dependencies or (caller := own_caller(definition)) is None:
        return
    if options.allow_rerun:
        job.may_be_next_run = job.key_policy is None
        return
    origin = find_origin(caller, definition)
    if origin is Origin.HANDLER and job.key_policy:
        # The handler has asked for whatever the policy does.
        return
    # SAVE means a signal receiver or an ORM method. COMMIT_HOOK means an on_commit callback that
    # the handler has registered, but that is defined elsewhere.
    if origin is Origin.SAVE:
        job.may_repeat_caller = _may_loop(job, definition)
    elif _is_other_work(job, caller, definition, options):
        job.may_be_next_run = job.key_policy is None and get_settings().unique_next_run
    elif origin is Origin.COMMIT_HOOK:
        job.may_repeat_caller = _may_loop(job, definition)


def _is_other_work(
    job: NewJob, caller: JobContext, definition: JobDefinition, options: EnqueueOptions
) -> bool:
    """Return whether a new job is due later, or has other arguments than the running one."""
    # Test the delay that the caller passed, because every debounced job has a job.delay.
    if options.delay or (job.scheduled_at and job.scheduled_at > datetime.now(UTC)):
        return True
    return has_other_arguments(job, running_with(caller), definition)


def _may_loop(job: NewJob, definition: JobDefinition) -> bool:
    """Return whether a job's key alone wouldn't keep it from repeating the running job.

    Debounce and replace add a new job beside a running one. And an atomic job has already
    finished, and so freed its key, when its commit hooks run.
    """
    if job.batch_id:
        return False
    if job.key_policy is None:
        return definition.atomic
    # No job is added with if_started="raise", or with if_missing="skip" (may_create is False).
    return job.key_policy.if_started != "raise" and job.may_create


def resolve_own_keys(connection: BaseDatabaseWrapper, requests: Sequence[EnqueueRequest]) -> None:
    """Turn each request with the running job's key into its next run, or give it that job."""
    caller = running_job()
    if caller is None:
        return
    definition = registry.peek(caller.name)
    if definition is None:
        return
    contexts = {context.id: context for context in running_with(caller)}
    for request, running_row in _find_own_jobs(
        connection, requests, definition, list(contexts)
    ).items():
        next_run = _as_next_run(request.job, running_row, contexts[running_row.id], definition)
        if next_run is None:
            request.resolve(running_row.id, "found")
            continue
        request.job = next_run
        if next_run.key_policy:
            rerun_state(caller).replaced_ids.add(running_row.id)


def running_with(caller: JobContext) -> Sequence[JobContext]:
    """Return the jobs that share one call of a handler."""
    return caller.chunk if isinstance(caller, ChunkedJob) else [caller]


def _find_own_jobs(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    definition: JobDefinition,
    ids: list[int],
) -> dict[EnqueueRequest, OwnJob]:
    """Map each request that has the key of a running job in ``ids`` to that job, in order."""
    lookups = under_all_names(
        request
        for request in requests
        if request.job.job_name == definition.name and _may_add_run(request.job)
    )
    if not lookups:
        return {}
    matches = match_keys(connection, [lookup.job for lookup in lookups], ids)
    rows = read_own_jobs(connection, set(matches.values())) if matches else {}
    return {
        at_position(lookups, position).request: rows[job_id]
        for position, job_id in sorted(matches.items())
        if job_id in rows
    }


def _may_add_run(job: NewJob) -> bool:
    """Return whether a job could be inserted although the running job has the same key."""
    if job.may_be_next_run or job.may_repeat_caller:
        return True
    policy = job.key_policy
    return policy is not None and policy.replaces and policy.if_started == "enqueue"


def _as_next_run(
    job: NewJob, running_row: OwnJob, caller: JobContext, definition: JobDefinition
) -> NewJob | None:
    """Return a job with its link to the running one, or None if it must not be written."""
    meta = parse_meta(job.meta)
    # A cancelled job gets no next run, or the chain of runs would outlive the cancellation.
    if running_row.is_cancelled and not _is_rescheduling(job, running_row):
        return None
    if not running_row.is_cancelled:
        meta[PREVIOUS_RUN] = str(running_row.id)
    if job.may_repeat_caller:
        if (streak := _next_streak(job, running_row, caller, definition)) is None:
            warn_absorbed(job, running_row.id)
            return None
        rerun_state(caller).has_rerun = True
        meta[RERUNS] = asdict(streak)
    return replace(job, meta=encode(meta))


def _is_rescheduling(job: NewJob, running_row: OwnJob) -> bool:
    """Return whether the handler has cancelled its own job, to put this one in its place."""
    caller = running_job()
    return bool(job.key_policy and caller and running_row.id in rerun_state(caller).cancelled_ids)


def _next_streak(
    job: NewJob, running_row: OwnJob, caller: JobContext, definition: JobDefinition
) -> Streak | None:
    """Return the streak for a rerun, or None if the rerun would only repeat the running job."""
    streak = streak_in(caller._meta)
    at = job.scheduled_at.timestamp() if job.scheduled_at else None
    # A rerun that is scheduled for a new time counts as other work. extend_streak() finds that out
    # by comparing with streak.at, the time of the previous rerun, but the first rerun has none.
    # If it asks for exactly the time that the running job was enqueued for, use that as the
    # previous time, so that it counts as a repeat. Any other time may be new: the running job may
    # not have been enqueued for the time in the saved row.
    if streak.at is None and at in {streak.enqueued_for, running_row.enqueued_for}:
        streak = replace(streak, at=at)
    # After one save has enqueued a rerun, a later save counts as a change even if it restores the
    # claimed arguments, because it must update that rerun.
    is_changed = rerun_state(caller).has_rerun or has_other_values(job, caller, definition)
    return extend_streak(
        streak,
        is_changed=is_changed,
        at=at,
        now=datetime.now(UTC).timestamp(),
        run_time=monotonic() - rerun_state(caller).started_at,
    )


def is_next_run(connection: BaseDatabaseWrapper, job: NewJob, holder_id: JobId) -> bool:
    """Return whether the holder of a job's key is the caller, and isn't superseded."""
    if (caller := running_job()) is None or caller.id != holder_id:
        return False
    duplicates = find_duplicates(
        connection, [job, *copies_under_former_names(job)], starts_within=timedelta(0), own_id=None
    )
    return any(other.id == holder_id and not other.is_superseded for other in duplicates)
