"""Limit how often a job can enqueue itself again as a side effect of saving a row.

A handler saves a row, and a signal receiver or a commit hook enqueues the same job with the same
unique key. That new job is a *rerun*, and consecutive reruns form a *streak*, which is stored in
the job's meta.

A row that advances through its states looks just like one that is saved in an endless loop. So
reruns are counted, and a long streak ends with a dead job, which operators see and can redrive.

A job's *requested start* is the ``at`` that it was enqueued with, if any.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Final

from ..arguments.payloads import encode
from ..exceptions import TooManyReruns
from ..schema.job_meta import RERUNS, parse_meta, read_meta_entry

#: The rerun with this number is dead.
RERUN_LIMIT: Final = 25

#: Seconds by which the clocks of workers and the database may differ.
_CLOCK_SKEW: Final = 1.0


@dataclass(slots=True)
class RerunState:
    """What an attempt remembers, to decide what an enqueue of its own unique key means.

    Attributes:
        has_key: The job has a unique key. Only such a job can cause a rerun.
        payload: The claimed payload.
        started_at: When the attempt began, on the monotonic clock.
        hook_ids: The ``id()`` of each commit hook that the handler's code has registered.
        cancelled_ids: The running jobs that the handler has cancelled, which may include its own.
        replaced_ids: The jobs of this attempt (several in a chunk) that the handler has enqueued
            again with debounce or replace.
        arguments: The claimed arguments, once they have been read for a comparison.
        has_rerun: A save in this attempt has already asked for a rerun.
    """

    has_key: bool = True
    payload: str = field(default="{}", repr=False)
    started_at: float = 0.0
    hook_ids: set[int] = field(default_factory=set)
    cancelled_ids: set[int] = field(default_factory=set)
    replaced_ids: set[int] = field(default_factory=set)
    arguments: dict[str, Any] | None = field(default=None, repr=False)
    has_rerun: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Streak:
    """The consecutive reruns that have led to a job.

    Attributes:
        count: How many of them count toward the limit. A redrive resets it.
        at: The latest requested start of a rerun, in seconds since 1970.
        lag: How many seconds in the past the first counted rerun's requested start was.
        period: The seconds between the last two requested starts.
        enqueued_for: The requested start of the job before the first rerun. It is kept here,
            because a retry overwrites it in the row. producer/keys/next_runs.py reads it to tell
            whether the first rerun asks for the same start again.
    """

    count: int = 0
    at: float | None = None
    lag: float | None = None
    period: float | None = None
    enqueued_for: float | None = None


def read_streak(meta: str | None) -> Streak:
    """Return the streak in a job's JSON meta."""
    stored = read_meta_entry(meta, RERUNS, {})
    return Streak(
        count=stored.get("count", 0),
        at=stored.get("at"),
        lag=stored.get("lag"),
        period=stored.get("period"),
        enqueued_for=stored.get("enqueued_for"),
    )


def meta_with_requested_start(meta: str | None, at: datetime | None) -> str | None:
    """Return a job's JSON meta with its requested start added, if it has one."""
    if at is None:
        return meta
    entries = parse_meta(meta)
    entries.setdefault(RERUNS, {})["enqueued_for"] = at.timestamp()
    return encode(entries)


def extend_streak(
    streak: Streak, *, is_changed: bool, at: float | None, now: float, run_time: float
) -> Streak | None:
    """Return the streak of a job's rerun, or None if the rerun would only repeat that job.

    Args:
        streak: The running job's streak.
        is_changed: Whether the rerun has other arguments.
        at: The rerun's requested start, if any.
        now: The current time.
        run_time: Seconds since the attempt began.
    """
    # A rerun that starts in the future is no tight loop, so the count starts over.
    if at is not None and at > now:
        return Streak(at=at)
    # The requested start is in the past, but is later than that of the previous rerun.
    if at is not None and (streak.at is None or at > streak.at):
        return _extend_overdue(streak, at=at, lag=now - at, run_time=run_time)
    if is_changed:
        return replace(streak, count=streak.count + 1)
    return None


def _extend_overdue(streak: Streak, *, at: float, lag: float, run_time: float) -> Streak:
    """Count a rerun whose requested start is in the past only if that seems to come from now().

    A loop that enqueues with ``at=now() - timedelta(hours=1)`` always lags by an hour, and its
    periods are irregular, so it is counted. A job that works through missed billing dates has a
    changing lag, or periods that are equal to the microsecond, so it doesn't reach the limit.
    """
    period = None if streak.at is None else round(at - streak.at, 6)
    # If the lag has changed, the start doesn't come from now(), so restart the count. Allow for
    # run_time, because the handler may have called now() at any point of the attempt.
    if streak.lag is None or abs(lag - streak.lag) > run_time + _CLOCK_SKEW:
        return Streak(count=1, at=at, lag=lag, period=period)
    if period == streak.period:
        # An equal period suggests a schedule, so don't count this rerun. Don't reset the count
        # either, because a rounded now() often repeats a period too.
        return replace(streak, at=at)
    return replace(streak, count=streak.count + 1, at=at, period=period)


def find_rerun_error(name: str, meta: str) -> TooManyReruns | None:
    """Return the error of a job that must not start, because its streak has reached the limit."""
    if read_meta_entry(meta, RERUNS) is None or read_streak(meta).count < RERUN_LIMIT:
        return None
    return TooManyReruns(
        f"{name} has enqueued itself {RERUN_LIMIT} times in a row through save(), a signal "
        "receiver or a commit hook, so this run was not started. If that is a loop, have the "
        "handler write with update(), or skip the enqueue. If it is intended, redrive this job to "
        "continue, and enqueue with using(allow_rerun=True)."
    )
