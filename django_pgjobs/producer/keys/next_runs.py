"""Handle a running job that enqueues a job with its own unique key.

Ordinarily that enqueue is a duplicate: it inserts nothing, and returns the running job. In two
cases it may insert a job after all:

- A *next run*. The handler enqueues itself on purpose, for later or with other arguments, as a job
  that polls an API does.
- A *rerun*. The handler saves a row, and a signal receiver enqueues the job again as a side
  effect. That could loop forever, so consecutive reruns are counted in a *streak*, which has a
  limit (handler/reruns.py).

The new job is linked to the run that enqueued it, so cancelling that run also cancels it.

Three functions handle this, in this order:

1. ``classify_self_enqueue`` tells the cases apart while the job's row is built.
2. ``resolve_own_keys`` is the first stage of the pipeline. It asks the database whether the keys
   really are the same, and then links the new job to the running one, or drops it.
3. ``is_key_held_by_running_job`` tells inserting.py to insert a next run although its key is
   taken. A job with ``debounce`` or ``replace`` doesn't need that, since those add a job anyway.

A job has a *key policy* if it uses ``unique_for``, ``debounce`` or ``replace``. The next run of a
job without one supersedes nothing, so the running job keeps its retries and steps.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta

from django.db.backends.base.base import BaseDatabaseWrapper

from ...arguments.payloads import encode
from ...definitions.definition import JobDefinition
from ...definitions.registry import registry
from ...handler.chunks import ChunkedJob
from ...handler.context import JobContext, rerun_state, running_job
from ...handler.reruns import Streak, extend_streak, read_streak
from ...handler.timeouts import monotonic
from ...schema.job_meta import PREVIOUS_RUN, RERUNS, parse_meta
from ...store.enqueue import NewJob
from ...store.execute import JobId
from ...store.keys.unique_keys import SelfEnqueuingJob, find_duplicates, match_keys, read_own_jobs
from ...utils.clock_lead import clock_lead
from ..enqueue_requests import EnqueueRequest, at_position
from ..guards.mistakes import warn_got_own_job
from ..options import EnqueueOptions
from .callers import Caller, find_caller, running_job_with_key
from .claimed_arguments import has_other_arguments, has_other_saved_values
from .former_names import copies_under_former_names, lookups_for_all_names


def classify_self_enqueue(job: NewJob, definition: JobDefinition, options: EnqueueOptions) -> None:
    """Record how to treat a new job if the running job turns out to have the same key.

    This sets ``job.may_be_next_run`` for a next run, ``job.may_repeat_caller`` for a rerun, or
    neither for an ordinary enqueue.
    """
    if job.dependencies:
        return
    running = running_job_with_key(definition)
    if running is None:
        return
    if options.allow_rerun:
        # The caller accepts a loop, so no streak is counted.
        job.may_be_next_run = job.key_policy is None
        return
    caller = find_caller(running, definition)
    if caller is Caller.HANDLER and job.key_policy:
        # The handler has asked for whatever the policy does.
        return
    if caller is Caller.SAVE:
        # A signal receiver or an ORM method is enqueueing the job.
        job.may_repeat_caller = _may_loop(job, definition)
    elif _is_later_or_different(job, running, definition, options):
        # The handler or one of its on_commit callbacks is asking for further work.
        job.may_be_next_run = job.key_policy is None
    elif caller is Caller.COMMIT_HOOK:
        # An on_commit callback from outside the handler is asking for the same work again.
        job.may_repeat_caller = _may_loop(job, definition)


def _is_later_or_different(
    job: NewJob, running: JobContext, definition: JobDefinition, options: EnqueueOptions
) -> bool:
    """Return whether a new job is due later, or has other arguments than the running one."""
    # Test the delay that the caller passed, because every debounced job has a job.delay.
    at = clock_lead.to_python_time(job.scheduled_at)
    if options.delay or (at and at > datetime.now(UTC)):
        return True
    return has_other_arguments(job, jobs_in_handler_call(running), definition)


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
    """Decide about each job of an enqueue that has the running job's key.

    Its request is either resolved with the running job, so that nothing is written, or left for
    the later stages, with a link to the running job.
    """
    running = running_job()
    if running is None:
        return
    definition = registry.peek(running.name)
    if definition is None:
        return
    contexts = {context.id: context for context in jobs_in_handler_call(running)}
    rows_by_request = _match_running_jobs(connection, requests, definition, list(contexts))
    for request, running_row in rows_by_request.items():
        context = contexts[running_row.id]
        linked_job = _linked_to_running_job(request.job, running_row, context, definition)
        if linked_job is None:
            request.resolve(running_row.id, "found")
            continue
        request.job = linked_job
        if linked_job.key_policy:
            # It has debounce or replace, so it is going to take the running job's place.
            rerun_state(running).replaced_ids.add(running_row.id)


def jobs_in_handler_call(running: JobContext) -> Sequence[JobContext]:
    """Return the running job, or all jobs of its chunk, which share one call of the handler."""
    return running.chunk if isinstance(running, ChunkedJob) else [running]


def _match_running_jobs(
    connection: BaseDatabaseWrapper,
    requests: Sequence[EnqueueRequest],
    definition: JobDefinition,
    running_ids: list[int],
) -> dict[EnqueueRequest, SelfEnqueuingJob]:
    """Map each request that has the key of a running job to that job's row, in order."""
    candidates = [
        request
        for request in requests
        if request.job.job_name == definition.name and _may_add_run(request.job)
    ]
    # The running job may be stored under a former name, so look each key up under all names.
    lookups = lookups_for_all_names(candidates)
    if not lookups:
        return {}
    ids_by_position = match_keys(connection, [lookup.job for lookup in lookups], running_ids)
    if not ids_by_position:
        return {}
    rows_by_id = read_own_jobs(connection, set(ids_by_position.values()))
    return {
        at_position(lookups, position).request: rows_by_id[job_id]
        for position, job_id in sorted(ids_by_position.items())
        if job_id in rows_by_id
    }


def _may_add_run(job: NewJob) -> bool:
    """Return whether a job could be inserted although the running job has the same key."""
    if job.may_be_next_run or job.may_repeat_caller:
        return True
    policy = job.key_policy
    return policy is not None and policy.replaces and policy.if_started == "enqueue"


def _linked_to_running_job(
    job: NewJob, running_row: SelfEnqueuingJob, running: JobContext, definition: JobDefinition
) -> NewJob | None:
    """Return a copy of a job that is linked to the running one, or None to drop the job.

    ``running_row`` and ``running`` describe the same job: as it is stored now, and as the handler
    sees it. The link, and a rerun's streak, are stored in the new job's meta.
    """
    meta = parse_meta(job.meta)
    if not running_row.is_cancelled:
        meta[PREVIOUS_RUN] = str(running_row.id)
    elif not _replaces_own_cancelled_job(job, running_row):
        # A cancelled job gets no next run, or the chain of runs would outlive the cancellation.
        return None
    if job.may_repeat_caller:
        if (streak := _next_streak(job, running_row, running, definition)) is None:
            warn_got_own_job(job, running_row.id)
            return None
        rerun_state(running).has_rerun = True
        meta[RERUNS] = asdict(streak)
    return replace(job, meta=encode(meta))


def _replaces_own_cancelled_job(job: NewJob, running_row: SelfEnqueuingJob) -> bool:
    """Return whether the handler has cancelled its own job, to put this one in its place."""
    running = running_job()
    return bool(
        job.key_policy and running and running_row.id in rerun_state(running).cancelled_ids
    )


def _next_streak(
    job: NewJob, running_row: SelfEnqueuingJob, running: JobContext, definition: JobDefinition
) -> Streak | None:
    """Return the streak for a rerun, or None if the rerun would only repeat the running job."""
    streak = read_streak(running._meta)
    at = clock_lead.to_python_time(job.scheduled_at)
    requested_time = at.timestamp() if at else None
    # A rerun for a new time counts as other work. So extend_streak() compares the requested time
    # with streak.at, which is the time that the previous rerun asked for.
    #
    # The first rerun has no previous one. If it asks for exactly the time that the running job was
    # enqueued for, set streak.at, so that it counts as a repeat. Any other time may be new: the
    # running job may not have been enqueued for the time in the row that it has saved.
    running_job_times = {streak.enqueued_for, running_row.enqueued_for}
    if streak.at is None and requested_time in running_job_times:
        streak = replace(streak, at=requested_time)
    # After one save has enqueued a rerun, a later save counts as a change even if it restores the
    # claimed arguments, because it must update that rerun.
    is_changed = rerun_state(running).has_rerun or has_other_saved_values(job, running, definition)
    return extend_streak(
        streak,
        is_changed=is_changed,
        at=requested_time,
        now=datetime.now(UTC).timestamp(),
        run_time=monotonic() - rerun_state(running).started_at,
    )


def is_key_held_by_running_job(
    connection: BaseDatabaseWrapper, job: NewJob, holder_id: JobId
) -> bool:
    """Return whether the job that has this one's key is the running job, and isn't superseded."""
    if (running := running_job()) is None or running.id != holder_id:
        return False
    duplicates = find_duplicates(
        connection, [job, *copies_under_former_names(job)], starts_within=timedelta(0), own_id=None
    )
    return any(
        duplicate.id == holder_id and not duplicate.is_superseded for duplicate in duplicates
    )
