"""Promises about single jobs: delivery, retries, time, cancellation and hooks."""

from __future__ import annotations

from collections import Counter

from tests.combinations.plan import DEBOUNCE


def committed_job_finishes(history):
    """A job whose transaction has committed will be run until an attempt has succeeded, or all
    have been used up, or it was cancelled or expired."""
    for life in history.lives:
        has_returned = any(run.ending == "return" for run in life.runs)
        if life.status is None or (
            life.status == "completed" and not (has_returned or life.done_by)
        ):
            yield (life,)
    for line in history.events("stuck"):
        if line.job not in history.jobs:
            yield (f"job {line.job} is {line.status}",)


def output_is_whole_and_not_repeated(history):
    """A reader of a completed job ends up with the text of its steps and its last attempt."""
    for line in history.events("output"):
        for life in history.jobs.get(line.job, [])[-1:]:
            kind = life.creator.kind
            has_effect = kind.mode == "atomic" or (kind.has_steps and not kind.mode)
            if life.done_by:
                continue
            if line.text != f"start {'effect ' * has_effect}end {life.runs[-1].claim}":
                yield life, repr(line.text)


def rollback_leaves_nothing(history):
    """Jobs are written in the caller's transaction: nothing runs before it or without it."""
    for run in history.runs:
        source = history.by_label[run.label]
        is_known = run.kind == "hook" or run.job in history.jobs
        if not (is_known and source.is_committed and source.closing < run.started):
            yield source, run


def enqueue_fails_only_as_documented(history):
    """Two transactions that enqueue equal jobs at the same time do not fail."""
    for line in history.events("error"):
        yield (line.error,)
    for call in _failed_calls(history):
        name = call[0].error.partition(":")[0]
        if name == "JobAlreadyStarted":
            is_documented = any(one.if_started == "raise" for one in call)
        else:
            is_documented = name in {"EnqueueError", "InvalidOption"} and any(
                _may_be_rejected(history, one) for one in call
            )
        if not (is_documented or "deadlock detected" in call[0].error):
            yield tuple(call)


def one_call_per_transaction_never_deadlocks(history):
    """One enqueue_many per transaction never deadlocks with another such transaction."""
    for call in _failed_calls(history):
        victim = call[0]
        overlapping = [
            one
            for one in history.calls
            if one.began < victim.returned and victim.began < one.closed
        ]
        is_single = len({one.call for one in overlapping}) == len({o.request for o in overlapping})
        if "deadlock detected" in victim.error and is_single:
            yield tuple(overlapping)


def attempts_are_limited(history):
    """A job runs again after a failure until it has used up its attempts; then it is dead."""
    for life in history.lives:
        outcomes = Counter(attempt.outcome for attempt in life.attempts)
        endings = {run.ending for run in life.runs}
        may_die_early = "discard" in endings or outcomes["lost"] or outcomes["released"]
        left = life.creator.max_attempts - outcomes["failed"]
        if left < 0 or (life.status == "dead" and left > 0 and not may_die_early):
            yield (life,)


def single_attempt_job_runs_once(history):
    """A job with max_attempts=1 never has its handler called twice per generation, except after
    its own Snooze."""
    for life in history.lives:
        if life.creator.max_attempts == 1 and sum(r.ending != "snooze" for r in life.runs) > 1:
            yield (life,)


def atomic_job_takes_effect_once(history):
    """An atomic handler runs exactly once for what it does in the job's database."""
    for job, (*_, life) in history.jobs.items():
        effects = len(history.events("effect", job=job))
        has_worked = life.status == "completed" and not life.done_by
        if life.creator.kind.mode == "atomic" and effects != int(has_worked):
            yield (life,)


def atomic_step_takes_effect_once(history):
    """An atomic step takes effect exactly once, through retries, waits, kills and redrives."""
    for job, (*_, life) in history.jobs.items():
        effects = len(history.events("effect", job=job))
        if effects > 1 or (history.events("stepped", job=job) and not effects):
            yield (life,)


def job_does_not_start_early(history):
    """The delay is the earliest start. A replaced job keeps its time unless the call names a
    new one, and a debounced one runs after the debounce period of its last enqueue."""
    for life, *_ in history.jobs.values():
        if life.runs:
            source = history.by_label[life.runs[0].label]
            if source.debounces and not source.call_replaces and source.job == life.job:
                earliest = source.began + (source.delay or DEBOUNCE)
            elif life.creator.kind.uniqueness != "debounce":
                earliest = life.earliest_due
            else:
                continue
            if life.started < earliest:
                yield life, source


def dependent_keeps_its_start_time(history):
    """A job that comes back with a redriven parent does not start before its delay is over."""
    for job, (first, *later) in history.jobs.items():
        is_chosen = history.events("redrive", job=job, cause=job)
        if not is_chosen and first.creator.kind.uniqueness != "debounce":
            for life in later:
                if life.runs and life.started < life.earliest_due:
                    yield (life,)


def expired_job_never_starts(history):
    """A job that has not started by the time it expires never starts."""
    for life, *_ in history.jobs.values():
        is_debounced = life.creator.kind.uniqueness == "debounce"
        if life.runs and not is_debounced and life.waiting_until > max(life.deadlines):
            yield (life,)


def started_job_does_not_expire(history):
    """expires applies only until the job has started once, except to retries that the settings
    forbid."""
    for life in _cancelled_by_the_package(history):
        is_expired = life.runs and _may_expire(history, life) and not life.is_superseded
        is_late = life.creator.kind.uniqueness == "debounce" or min(life.deadlines) < life.gone
        if is_expired and not (life.retry_may_expire and is_late):
            yield (life,)


def job_is_cancelled_only_for_a_reason(history):
    """A job is cancelled on request, when it expires or is superseded, or when the jobs that it
    waits for have not ended as it wants."""
    for life in _cancelled_by_the_package(history):
        has_successor = any(
            (one.call_replaces or one.debounces) and one.job != life.job
            for one in history.enqueues_with_key(life.creator)
        )
        # Inherited parents have let a job start, so only a redrive can change their verdict.
        may_change = any(one.began < life.gone for one in history.events("redrive"))
        wants = {life.creator.wants, *(life.inherited if may_change else ())}
        is_unwanted = not life.runs and bool(wants & {"after", "after_failed"})
        is_unwanted |= life.done_by is not None
        # Between two attempts, a fallback waits again for a parent that is redriven.
        if "after_failed" in wants and life.is_unneeded:
            is_unwanted |= any(one.at > life.started for one in history.events("redrive"))
        if not (
            _may_expire(history, life) or is_unwanted or (life.is_superseded and has_successor)
        ):
            yield (life,)


def cancellation_is_final(history):
    """A job that does not run is cancelled at once. However the attempt of a running one ends, the
    job is cancelled, and it is never retried. With exact outcomes, finished work stands."""
    for life in history.lives:
        for cancel in life.cancels:
            is_right = life.status == "cancelled" or (
                cancel.was_running and _finished_unaware(history, life)
            )
            if not is_right or any(run.claimed > cancel.at for run in life.runs):
                yield (life,)


def _finished_unaware(history, life):
    return (
        life.status == "completed"
        and life.creator.kind.mode != "atomic"
        and not history.events("told", job=life.job, claim=life.runs[-1].claim)
        and not any(
            one.outcome == "added"
            and life.started < one.began
            and one.closed < life.runs[-1].owned_until
            for one in history.enqueues_with_key(life.creator)
        )
    )


def one_hook_for_each_unsuccessful_end(history):
    """There is exactly one on_failure hook for each end that is a failure, by every path.

    The exceptions are a successor that ends before its predecessor, and a job that is redriven
    before its hook has started.
    """
    hooks = {
        run.job: run.parents[0][0] for run in history.runs if run.kind == "hook" and run.parents
    }
    counts = Counter(hooks.values())
    for job, lives in history.jobs.items():
        failures = [
            life for life in lives if life.has_failed and not (life.is_unneeded or life.done_by)
        ]
        ends = len(failures) if lives[0].creator.kind.has_hook else 0
        exempt = sum(
            life.may_have_ended_first or _may_have_lost_its_hook(history, life)
            for life in failures
        )
        if not ends - exempt <= counts[job] <= ends:
            yield lives[-1], f"{ends} unsuccessful ends, {counts[job]} hooks"


def _may_have_lost_its_hook(history, life):
    """Return whether a hook was cancelled for a redrive while this job was being redriven."""
    return life.next is not None and any(
        line.message == "Not run, because the job that had failed was redriven."
        and life.next.began <= line.ended_at <= life.next.committed
        for line in history.events("finished", status="cancelled")
    )


def _failed_calls(history):
    calls = {}
    for enqueue in history.calls:
        if enqueue.error:
            calls.setdefault(enqueue.call, []).append(enqueue)
    return calls.values()


def _may_be_rejected(history, enqueue):
    """Return whether a job joins a batch, or has a parent that retention may have deleted."""
    has_lost_parent = enqueue.parents and any(
        at < enqueue.returned for at in history.backdated.values()
    )
    return enqueue.batch is not None or has_lost_parent


def _cancelled_by_the_package(history):
    for life in history.lives:
        is_requested = life.cancels or any(run.ending == "cancel" for run in life.runs)
        if life.status == "cancelled" and not is_requested:
            yield life


def _may_expire(history, life):
    if life.creator.kind.uniqueness == "debounce":
        return any(one.expires for one in history.enqueues_with_key(life.creator))
    # A job that comes back with its parent keeps its expiry.
    keeps_expiry = life.generation == 0 or life.creator.wants or life.inherited
    if life.updates and life.generation == 0:
        return min(life.deadlines) < life.gone
    return any(
        one.expires and (keeps_expiry or one.returned > life.began)
        for one in life.setters("expires")
    )
