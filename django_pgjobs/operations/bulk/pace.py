"""The pace of a bulk action: a pure function that decides the size of the next batch.

Here a *batch* is the jobs that one step of the action processes. A redrive may begin with a
*trial*: a first batch whose jobs must complete before any others are redriven.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final

from ...exceptions import OperationError
from ...parsing import make_plain
from ...store.operations.redrives import OutcomeCounts
from ..actions.selection import BATCH

#: A batch has at most this many seconds' worth of jobs, even if maintenance was down for an hour.
_MAX_BURST_SECONDS: Final = 2.0

#: The minimum number of outcomes from which a failure rate is meaningful.
_MIN_OUTCOMES: Final = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Pace:
    """How fast a bulk action runs, and when it stops early.

    Attributes:
        rate: jobs per second; None for no limit.
        trial: process this many jobs first, and the rest once they have completed; 0 for no trial.
        tolerance: stop when this fraction of the redriven jobs has failed again; None for never.
            To stop in time, a redrive then starts with ten jobs, and speeds up as they finish.
    """

    rate: float | None = None
    trial: int = 0
    tolerance: float | None = None

    def __post_init__(self) -> None:
        make_plain(self)


ALL_AT_ONCE: Final = Pace()


def check_pace(pace: object) -> None:
    """Raise OperationError unless this is a Pace that the table's constraint accepts."""
    match pace:
        case Pace(rate=None | int() | float(), trial=int(), tolerance=None | int() | float()):
            has_valid_rate = pace.rate is None or pace.rate > 0
            has_valid_trial = 0 <= pace.trial < 2**31
            has_valid_tolerance = 0 <= (pace.tolerance or 0) <= 1
            if has_valid_rate and has_valid_trial and has_valid_tolerance:
                return
    raise OperationError(
        "pace must be a Pace with a rate above 0, a trial of 0 or more jobs and a tolerance from "
        f"0 to 1, not {pace!r}."
    )


@dataclass(frozen=True, slots=True)
class Batch:
    """The next step of a bulk action: process some jobs, wait, or stop.

    Attributes:
        size: the number of jobs; 0 to wait.
        unused_time: the time left over from rounding down to whole jobs. The next batch gets it.
        stopped: the counts that made the action stop; empty if it continues.
    """

    size: int
    unused_time: timedelta = timedelta(0)
    stopped: dict[str, int] = field(default_factory=dict)


def next_batch(pace: Pace, counts: OutcomeCounts, *, done: int, elapsed: timedelta) -> Batch:
    """Decide how many jobs to process next.

    Args:
        counts: the outcomes of the most recently redriven jobs.
        done: the number of jobs processed so far.
        elapsed: the time since the last batch.
    """
    is_in_trial = 0 < done <= pace.trial
    if is_in_trial and (unsuccessful := counts.dead + counts.cancelled):
        return Batch(size=0, stopped={"dead": unsuccessful, "of": done})
    outcomes = counts.completed + counts.failed
    has_too_many_failures = (
        pace.tolerance is not None
        and outcomes >= _MIN_OUTCOMES
        and counts.failed >= pace.tolerance * outcomes
    )
    if has_too_many_failures:
        return Batch(size=0, stopped={"failed": counts.failed, "of": outcomes})
    if is_in_trial and counts.unfinished:
        # Wait until the trial's jobs have finished.
        return Batch(size=0)
    if pace.trial and not done:
        return Batch(size=pace.trial)
    max_size = BATCH if pace.tolerance is None else min(BATCH, _room_in_window(counts))
    return _throttled(pace.rate, elapsed, max_size)


def _room_in_window(counts: OutcomeCounts) -> int:
    """Slow start: allow as many untried jobs as have been tried, so that failures show in time."""
    tried = counts.completed + counts.failed + counts.cancelled + counts.snoozed
    return max(0, max(_MIN_OUTCOMES, tried) - counts.untried)


def _throttled(rate: float | None, elapsed: timedelta, max_size: int) -> Batch:
    """Token bucket: allow one job for each token accumulated since the last batch."""
    if rate is None:
        return Batch(max_size)
    tokens = min(elapsed.total_seconds() * rate, max(1.0, _MAX_BURST_SECONDS * rate), max_size)
    size = int(tokens)
    return Batch(size, unused_time=timedelta(seconds=(tokens - size) / rate))
