"""Promises about groups, limits and the caps of tenants."""

from __future__ import annotations

from collections import defaultdict
from itertools import pairwise, permutations

from tests.combinations.plan import EXHAUSTED_FOR, LIMITS


def group_runs_one_job_at_a_time(history):
    """Jobs of a group run one at a time. A job that fails holds it up until an attempt has
    succeeded, the job is dead, or it waits for a redriven parent."""
    for first, second in _pairs_in_groups(history):
        starts = [run.started for run in second.runs if run.started < run.owned_until]
        during = [start for start in starts if first.started < start < first.ended]
        if not all(_waits_for_redrive(history, first, start) for start in during):
            yield first, second


def group_runs_in_commit_order(history):
    """Jobs of a group run in the order in which their transactions were committed. A redriven job
    goes to the end of its group."""
    for first, second in _pairs_in_groups(history):
        if first.generation or second.generation:
            is_earlier = first.committed < second.committing
        else:
            # Equal jobs of one call become one job, which may have the position of any of them.
            is_earlier = all(
                one.commits_before(other)
                for one in _enqueues_of_call(history, first)
                for other in _enqueues_of_call(history, second)
            )
        if is_earlier and second.started < first.holds_group_until:
            yield first, second


def concurrency_limit_is_never_exceeded(history):
    """All workers and jobs share a limit, and it is never exceeded. Limits count jobs, not calls
    of a chunk handler."""
    for limit, runs in _runs_by_limit(history):
        if "concurrency" in limit:
            yield from _overlaps(runs, limit["concurrency"])


def rate_limit_is_never_exceeded(history):
    """In no period do more jobs begin than the limit allows, whenever that period begins."""
    resumed = {run for life in history.lives for run in _resumed_runs(history, life)}
    for limit, all_runs in _runs_by_limit(history):
        runs = [run for run in all_runs if run not in resumed]
        for first in runs if "per_second" in limit else ():
            window = [
                r for r in runs if first.claimed <= r.claimed and r.started < first.claimed + 1
            ]
            if len(window) > limit["per_second"]:
                yield tuple(window)


def exhausted_limit_starts_no_job(history):
    """After LimitExhausted, no job under that key of the limit starts until the time is over."""
    for limit, runs in _runs_by_limit(history):
        for run in runs:
            same = {"job": run.job, "claim": run.claim}
            reports = [r for r in history.events("exhausted", **same) if LIMITS[r.limit] is limit]
            for attempt in history.events("attempt", outcome="snoozed", **same) if reports else ():
                since, until = attempt.ended_at, reports[0].at + EXHAUSTED_FOR
                yield from ((run, r) for r in runs if since < r.claimed and r.started < until)


def tenant_cap_is_never_exceeded(history):
    """Never more of a tenant's jobs run at once than its cap, in all workers together."""
    if history.cap:
        yield from _overlaps(history.runs, history.cap)


def _pairs_in_groups(history):
    groups = defaultdict(list)
    for life in history.lives:
        if group := history.group_of(life):
            groups[group].append(life)
    for lives in groups.values():
        yield from permutations(lives, 2)


def _waits_for_redrive(history, life, moment):
    """Return whether a job is between attempts, and a parent was redriven since the last one."""
    if life.creator.wants not in {"after_failed", "after_ended"}:
        return False
    ran_until = max(run.owned_until for run in life.runs if run.started < moment)
    parents = life.creator.parents
    members = [one.job for batch in parents for one in history.members(batch)]
    # A batch also waits for the existing job that held a member's key. Only handlers see its id.
    for seen in history.events("parents", job=life.job):
        members += [job for job, _, _ in seen.parents]
    return ran_until < moment and any(
        ran_until < redrive.at and redrive.began < moment
        for job in (*parents, *members)
        for redrive in history.events("redrive", job=job)
    )


def _enqueues_of_call(history, life):
    return [e for e in history.enqueues if e.job == life.job and e.call == life.creator.call]


def _resumed_runs(history, life):
    """Return the runs that follow a suspension. A rate limit has counted them already."""
    return [
        run
        for earlier, run in pairwise(life.runs)
        if history.events("suspended", job=earlier.job, claim=earlier.claim)
    ]


def _runs_by_limit(history):
    shares = defaultdict(list)
    for life in history.lives:
        for run in life.runs:
            for name in life.creator.kind.limits:
                shares[name, run.account if "by" in LIMITS[name] else None].append(run)
    return [(LIMITS[name], runs) for (name, _), runs in shares.items()]


def _overlaps(runs, most):
    for run in runs:
        running = [other for other in runs if other.started <= run.started < other.owned_until]
        if len(running) > most:
            yield tuple(running)
