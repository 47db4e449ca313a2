"""Promises about jobs that wait for others, and about batches."""

from __future__ import annotations

from math import inf


def job_waits_for_its_parents(history):
    """A job with after, after_ended or after_failed runs when the others have ended."""
    for life in _started_dependents(history):
        for parent in life.creator.parents:
            if parent in history.jobs and not _ends_seen(history, parent, life):
                yield history.jobs[parent][-1], life


def callback_waits_for_every_member(history):
    """A callback never runs too early. It waits for jobs that were added to the batch, and for an
    open transaction that has added one."""
    for life in _started_dependents(history):
        for batch in life.creator.parents:
            for member in _members_before_redrives(history, batch):
                first = history.jobs[member][0]
                if first.began < life.started and not _ends_seen(history, member, life):
                    yield first, life


def job_runs_only_if_its_condition_holds(history):
    """after runs a job when the others have succeeded, and after_failed when one of them has not.
    A redrive does not overrule the conditions."""
    for life in _started_dependents(history):
        ends = [_ends_seen(history, job, life) for job in _awaited(history, life)]
        # The checks above report a job that did not wait.
        if not all(ends):
            continue
        wants = life.creator.wants
        if wants == "after" and any(all(end.has_failed for end in lives) for lives in ends):
            yield life, *(lives[-1] for lives in ends)
        has_failure = any(end.has_failed for lives in ends for end in lives)
        if wants == "after_failed" and not has_failure and _is_fully_known(history, life):
            yield life, *(lives[-1] for lives in ends)


def job_runs_if_its_condition_holds(history):
    """A job runs when the others have ended as it wants. The jobs that were not run because of a
    redriven job come back and wait for it again."""
    for *_, life in history.jobs.values():
        creator = life.creator
        # A job with a key may conflict with another when it would come back.
        has_other_reason = life.cancels or life.runs or creator.expires or creator.identity
        if life.status != "cancelled" or has_other_reason or not _is_fully_known(history, life):
            continue
        parents = [history.jobs[job] for job in _awaited(history, life)]
        holds = {
            "after": all(
                lives[-1].status == "completed" and not lives[-1].cancels for lives in parents
            ),
            "after_failed": any(
                all(one.has_failed and not one.is_unneeded for one in lives) for lives in parents
            ),
        }
        if holds.get(creator.wants):
            yield life, *(lives[-1] for lives in parents)


def cancellation_reaches_dependents(history):
    """A job that needs the success of a cancelled job doesn't run, even if that job completes."""
    for life in _started_dependents(history):
        if life.creator.wants == "after" and life is history.jobs[life.job][0]:
            for job in _awaited(history, life):
                parent = history.jobs[job][-1]
                was_waiting = life.committed < parent.ended < life.started
                if was_waiting and parent.cancels and parent.status == "completed":
                    yield parent, life


def context_has_the_results_of_parents(history):
    """context.parents has the status and result of every parent and every member of a batch, also
    after retention and a redrive."""
    for life in _started_dependents(history):
        parents = [history.jobs[job] for job in _awaited(history, life)]
        # A parent that was redriven may be running again, and then it has no result.
        if any(lives[0].next for lives in parents):
            continue
        for run in life.runs:
            # LookupError is documented for a parent that has left the history.
            may_be_gone = run.parents == [] and _may_have_lost_a_parent(history, life)
            for (parent,) in () if run.parents is None or may_be_gone else parents:
                is_kept = history.backdated.get(parent.job, inf) > life.creator.closed
                reported = _reported_for(history, parent)
                is_missing = all(
                    [one.job, one.status, one.result] not in run.parents for one in reported
                )
                if is_kept and parent.ended < run.started and is_missing:
                    yield parent, run


def ended_batch_takes_no_more_jobs(history):
    """Adding to a batch that has ended raises EnqueueError."""
    for enqueue in history.enqueues:
        if enqueue.batch and enqueue.created:
            others = [one for one in history.members(enqueue.batch) if one.call != enqueue.call]
            lives = [life for one in others for life in history.jobs[one.job]]
            lives = [life for life in lives if life.began < enqueue.returned]
            if lives and all(life.gone < enqueue.began for life in lives):
                yield *lives, enqueue
            elif enqueue.job in _members_before_redrives(history, enqueue.batch):
                for life in _started_dependents(history):
                    if enqueue.batch in life.creator.parents and life.started < enqueue.began:
                        yield life, enqueue


def running_batch_takes_more_jobs(history):
    """Jobs can be added to a batch while one of its members is unfinished."""
    for enqueue in history.calls:
        is_plain = enqueue.function == "enqueue" and not (enqueue.identity or enqueue.wants)
        if enqueue.batch and is_plain and (enqueue.error or "").startswith("EnqueueError"):
            for member in history.members(enqueue.batch):
                life = history.jobs[member.job][0]
                if life.precedes(enqueue) and life.ended > enqueue.returned:
                    yield life, enqueue


def _reported_for(history, parent):
    """Return the lives that may stand for a parent: itself, and the job that did its work."""
    return [parent, *history.jobs.get(parent.done_by, ())]


def _started_dependents(history):
    return [life for life in history.lives if life.creator.wants and life.runs]


def _ends_seen(history, parent, child):
    """Return the lives of a parent whose end may have let a child start."""
    return [
        life
        for life in history.jobs[parent]
        if life.ended < child.started and not (life.next and life.next.committed < child.began)
    ]


def _members_before_redrives(history, batch):
    """Return the members of a batch, except those that joined after a redrive reopened it."""
    members = history.members(batch)
    redrives = [life.began for one in members for life in history.jobs[one.job][1:]]
    return [one.job for one in members if one.returned < min(redrives, default=inf)]


def _awaited(history, life):
    """Return the ids of the parents of a job, with the members in place of a batch."""
    jobs = [parent for parent in life.creator.parents if parent in history.jobs]
    batches = [parent for parent in life.creator.parents if parent not in history.jobs]
    members = [job for batch in batches for job in _members_before_redrives(history, batch)]
    return [
        *(job for job in jobs if not history.jobs[job][-1].is_superseded),
        *(job for job in members if not history.jobs[job][-1].is_unneeded),
    ]


def _has_unknown_parents(history, life):
    """Return whether a job waits for more than ``_awaited``.

    A batch also waits for the jobs that held the keys of its first members, and a successor
    takes the place of a superseded job.
    """
    awaited = _awaited(history, life)
    joined = [one for one in history.enqueues if one.batch in life.creator.parents]
    replaced = (history.jobs.keys() & life.creator.parents) - set(awaited)
    return bool(replaced) or not all(one.created and one.job in awaited for one in joined)


def _is_fully_known(history, life):
    """Return whether all parents of a job are known, and retention has spared it and them."""
    is_spared = history.backdated.keys().isdisjoint([life.job, *_awaited(history, life)])
    return is_spared and not _has_unknown_parents(history, life)


def _may_have_lost_a_parent(history, life):
    """Return whether a parent is unknown, or was old enough to delete before the job's commit."""
    backdated = [history.backdated.get(job, inf) for job in life.creator.parents]
    return min(backdated) < life.creator.closed or _has_unknown_parents(history, life)
