"""Promises about jobs with keys: unique, unique_for, unique_key, replace and debounce."""

from __future__ import annotations

from itertools import combinations, permutations
from math import inf


def key_never_has_two_waiting_jobs(history):
    """A unique key never has two jobs that have not started."""
    lives = [life for life in history.lives if life.creator.takes_key and not life.may_be_spare]
    for pair in combinations(lives, 2):
        first, second = sorted(pair, key=lambda life: life.written)
        is_always_written = second.creator.wants and second.generation == 0
        if first.creator.identity == second.creator.identity and not is_always_written:
            since = max(first.committed, second.committed)
            may_have_yielded = any(
                old.began < new.written and history.may_be_doomed(old, new.written)
                for old, new in permutations(pair)
            )
            if since < min(first.waiting_until, second.waiting_until) and not may_have_yielded:
                yield first, second


def enqueue_returns_the_unfinished_job(history):
    """While a job with the key is unfinished, another enqueue writes nothing and returns it."""
    for enqueue in history.enqueues:
        if enqueue.takes_key and enqueue.job and not (enqueue.call_replaces or enqueue.wants):
            # With unique_for, a completed job and a redriven one may both count.
            may_differ = enqueue.kind.uniqueness == "unique_for" and not enqueue.created
            for holder in _holders(history, enqueue):
                if enqueue.job != holder.job and not may_differ:
                    yield holder, enqueue


def cancelled_job_absorbs_no_enqueue(history):
    """An enqueue that meets a running job whose cancellation was requested gets its successor."""
    for enqueue, old in _restarts(history):
        if enqueue.job == old.job:
            yield old, enqueue


def successor_runs_only_if_the_cancelled_job_does_not_complete(history):
    """The successor waits for the cancelled job, and runs unless that completes."""
    for enqueue, old in _restarts(history):
        if enqueue.created:
            new = history.jobs[enqueue.job][0]
            is_needed = old.has_failed and not old.next and len(new.predecessors) == 1
            repeats = new.runs and (old.status == "completed" or new.started < old.ended)
            if repeats or (is_needed and new.message.endswith("nothing failed.")):
                yield old, new


def successor_gets_the_result_of_the_cancelled_job(history):
    """If the cancelled job completes, so does its successor, unless that is cancelled too."""
    for enqueue, old in _restarts(history):
        new = history.jobs[enqueue.job][0]
        is_wanted = enqueue.created and not (new.cancels or new.has_expiry)
        if is_wanted and old.status == "completed" and new.status != "completed":
            yield old, new


def job_that_does_not_run_shares_the_outcome_of_finished_work(history):
    """Only a successor whose predecessor has returned is spared, and it has that job's outcome."""
    for life in history.lives:
        if life.done_by:
            ends = [
                (old.status, old.result) for old in history.jobs[life.done_by] if old.has_returned
            ]
            is_successor = any(old.job == life.done_by for old in life.predecessors)
            if life.runs or not is_successor or (life.status, life.result) not in ends:
                yield *history.jobs[life.done_by], life


def successor_waits_for_the_hook(history):
    """The on_failure hook of the cancelled job ends before its successor starts."""
    for enqueue, old in _restarts(history):
        new = history.jobs[enqueue.job][0]
        is_kept = history.backdated.get(old.job, inf) > new.started
        if enqueue.created and is_kept and not old.next and len(new.predecessors) == 1:
            for run in history.runs:
                is_its_hook = run.kind == "hook" and run.parents and run.parents[0][0] == old.job
                if is_its_hook and new.started < run.owned_until:
                    yield old, run, new


def finished_job_frees_its_key(history):
    """A job counts until it has finished; with unique_for, unless it is cancelled or dead."""
    for enqueue in history.enqueues:
        if enqueue.job in history.jobs and not enqueue.created:
            life = [one for one in history.jobs[enqueue.job] if one.began < enqueue.returned][-1]
            counts = enqueue.kind.uniqueness == "unique_for" and not life.has_failed
            if life.gone < enqueue.began and not counts:
                yield life, enqueue


def completed_job_counts_for_its_period(history):
    """Until the period is over an enqueue returns that job, also when it has finished."""
    for enqueue in history.enqueues:
        if enqueue.kind.uniqueness == "unique_for" and enqueue.takes_key and enqueue.created:
            for life in history.lives_with_key(enqueue):
                is_kept = history.backdated.get(life.job, inf) > enqueue.returned
                counts = life.creator.takes_key and life.generation == 0 and is_kept
                new = history.jobs[enqueue.job][0]
                # The period stays with the job that did the work.
                counts &= not life.done_by and (life not in new.predecessors or bool(new.runs))
                if counts and life.status == "completed" and life.precedes(enqueue):
                    yield life, enqueue


def completed_job_keeps_duplicates_from_being_redriven(history):
    """Until the period is over, a redrive leaves the duplicates of a completed job alone."""
    for life in history.lives:
        enqueue = life.creator
        if life.generation and enqueue.kind.uniqueness == "unique_for" and enqueue.takes_key:
            for other in history.lives_with_key(enqueue):
                is_kept = history.backdated.get(other.job, inf) > life.committed
                counts = other.creator.takes_key and other.status == "completed" and is_kept
                if counts and not other.done_by and other.gone < life.began:
                    yield other, life


def bulk_writes_one_of_equal_jobs(history):
    """Of equal jobs in a bulk one is written: with debounce and replace the last, else the
    first."""
    labels = {run.label for run in history.runs}
    for first, second in combinations(history.enqueues, 2):
        is_equal = first.identity and first.identity == second.identity
        if is_equal and first.call == second.call and not (first.wants or second.wants):
            loser = first if second.overwrites else second
            # A replacement that skips a started job does not overwrite the earlier ones.
            has_run = loser.label in labels and second.if_started != "skip"
            # If the holder ends during the call, equal jobs may find it or a new job.
            if (has_run and first.job == second.job) or (first.created and second.created):
                yield first, second


def dependent_job_finds_only_one_with_its_parents(history):
    """With unique_by, a job that waits for others is a duplicate only of one with the same
    parents."""
    for enqueue in history.enqueues:
        if enqueue.wants and not enqueue.takes_key and enqueue.job in history.jobs:
            creator = history.jobs[enqueue.job][0].creator
            is_same = (
                set(creator.parents) == set(enqueue.parents)
                or creator.is_callback
                or enqueue.is_callback
            )
            if creator.wants != enqueue.wants or not is_same:
                yield creator, enqueue


def superseded_job_never_starts_again(history):
    """Once a job that replace has written is committed, no earlier job starts another attempt.
    One that waits for the superseded job gets the new arguments instead."""
    for enqueue in history.enqueues:
        if enqueue.call_replaces and enqueue.created and not enqueue.debounces:
            for life in history.lives_with_key(enqueue):
                is_earlier = history.jobs[life.job][0].precedes(enqueue)
                later = [run for run in life.runs if run.claimed > enqueue.closed]
                is_updated = life.creator.wants and all(
                    history.by_label[run.label].returned >= enqueue.began for run in later
                )
                if is_earlier and later and not is_updated:
                    yield life, enqueue


def replace_adds_no_job_beside_a_waiting_one(history):
    """replace=True changes the job that has not started, which keeps its dependencies."""
    for enqueue, life in _replaced(history):
        is_skipped = enqueue.outcome == "found" and not _has_equal_in_call(history, enqueue)
        # A job can't supersede one that it waits for, so another is added.
        follows = any(one.job in life.creator.parents for one in history.lives_with_key(enqueue))
        if (enqueue.created and not follows) or is_skipped:
            yield life, enqueue


def replace_reaches_every_waiting_job(history):
    """Every job with the key that has not started gets the new arguments."""
    for enqueue, life in _replaced(history):
        if life.runs and history.by_label[life.runs[0].label].returned < enqueue.began:
            yield life, enqueue


def started_job_keeps_its_arguments(history):
    """A job that has started is not changed any more, also while it backs off or snoozes."""
    for life in history.lives:
        if len({run.label for run in life.runs}) > 1:
            yield (life,)


def only_replace_and_debounce_change_arguments(history):
    """The arguments of a job are what was enqueued, or those of a replacement with its key."""
    for life in history.lives:
        for source in {history.by_label[run.label] for run in life.runs} - {life.creator}:
            if not source.overwrites or source.identity != life.creator.identity:
                yield life, source


def if_started_decides_about_a_started_job(history):
    """If the holder has started, if_started chooses between a new job, the started job and
    JobAlreadyStarted."""
    for enqueue in history.enqueues:
        if enqueue.replace and enqueue.outcome and not _has_equal_in_call(history, enqueue):
            expected = {"skip": "found", "raise": "an error"}.get(enqueue.if_started, "added")
            for holder in _holders(history, enqueue):
                is_alone = all(
                    life is holder or life.gone < enqueue.began or life.began > enqueue.returned
                    for life in history.lives_with_key(enqueue)
                    if life.creator is not enqueue
                )
                if holder.started < enqueue.began and is_alone and enqueue.outcome != expected:
                    yield holder, enqueue


def outcome_matches_the_call(history):
    """outcome is "created" or "added" for a new job, and "found" or "replaced" for another."""
    for enqueue in history.enqueues:
        outcomes = ["created", "added"] if enqueue.created else ["found", "replaced"]
        allowed = outcomes if enqueue.call_replaces or enqueue.debounces else outcomes[:1]
        if enqueue.outcome and enqueue.outcome not in allowed:
            yield (enqueue,)


def debounce_runs_the_last_arguments_last(history):
    """No change is missed: the last run to start uses the arguments of the last committed
    enqueue."""
    for enqueues, lives in _debounced(history):
        last = {e.label for e in enqueues if not any(e.commits_before(o) for o in enqueues)}
        fresh = max((one.started for one in lives if one.runs[0].label in last), default=-inf)
        for life in lives:
            if life.runs[0].label not in last and life.waiting_until > fresh:
                yield life, *(history.by_label[label] for label in sorted(last))


def debounce_runs_after_its_group(history):
    """With a group, the last run comes after every job of the group that was committed before the
    last enqueue."""
    for enqueue in history.enqueues:
        if not enqueue.debounces or enqueue.call_replaces or enqueue.job not in history.jobs:
            continue
        own, *redriven = history.jobs[enqueue.job]
        group = history.group_of(own)
        if group and own.runs and not redriven:
            started = [life for life in history.lives_with_key(enqueue) if life.runs]
            last = max(started, key=lambda life: life.started)
            for life in history.lives:
                is_ahead = life.precedes(enqueue) and last.started < life.holds_group_until
                if is_ahead and history.group_of(life) == group:
                    yield life, enqueue, last


def _restarts(history):
    """Yield each plain enqueue with the job that certainly held its key while being cancelled."""
    for enqueue in history.enqueues:
        same_key = history.enqueues_with_key(enqueue)
        is_plain = not any(one.call_replaces or not one.takes_key for one in same_key)
        if is_plain and enqueue.job and not enqueue.wants:
            for old in history.lives_with_key(enqueue):
                if old.is_stopping(enqueue):
                    yield enqueue, old


def _holders(history, enqueue):
    """Yield the jobs that certainly held the key throughout a call."""
    for life in history.lives_with_key(enqueue):
        # A call that creates a job has waited for any open transaction with the key.
        has_waited = enqueue.created and life.creator.request != enqueue.request
        is_earlier = life.precedes(enqueue) or (has_waited and life.written < enqueue.began)
        # A waiting job that replace has changed supersedes it too, and is then the one to return.
        may_be_taken_over = any(
            one.call_replaces
            and (one.created or (one.outcome == "replaced" and one.job == enqueue.job))
            and one.job != life.job
            and one is not enqueue
            for one in history.enqueues_with_key(enqueue)
            if one.began < enqueue.returned and one.returned > max(life.waiting_until, life.began)
        )
        is_unfinished = is_earlier and life.holds_key_until > enqueue.returned
        may_yield = may_be_taken_over or life.may_be_stopping(enqueue) or life.may_be_spare
        may_yield = may_yield or history.may_be_doomed(life, enqueue.returned)
        if life.creator.takes_key and is_unfinished and not may_yield:
            yield life


def _replaced(history):
    """Yield each replacement with each job that had its key and certainly had not started."""
    for enqueue in history.enqueues:
        if not enqueue.call_replaces or enqueue.debounces:
            continue
        lives = history.lives_with_key(enqueue)
        for life in lives:
            if life.waiting_until < enqueue.returned or life.creator.is_callback:
                continue
            # The successor of a cancelled job is superseded together with it.
            if any(old.gone > enqueue.began for old in life.predecessors) or life.may_be_spare:
                continue
            if life.creator.takes_key:
                is_earlier = life.written < enqueue.began
            else:
                # Beside a holder that has started, if_started decides.
                is_earlier = life.precedes(enqueue) and not any(
                    one.creator.takes_key and one.creator is not enqueue
                    for one in lives
                    if max(one.began, one.waiting_until) < enqueue.returned
                    and one.gone > enqueue.began
                )
            if is_earlier:
                yield enqueue, life


def _has_equal_in_call(history, enqueue):
    return sum(one.call == enqueue.call for one in history.enqueues_with_key(enqueue)) > 1


def _debounced(history):
    """Yield the enqueues and lives of each debounced key whose jobs all ran, without redrives."""
    for one in {one.identity: one for one in history.enqueues if one.debounces}.values():
        enqueues, lives = history.enqueues_with_key(one), history.lives_with_key(one)
        if all(e.debounces for e in enqueues) and all(one.runs and not one.next for one in lives):
            yield enqueues, lives
