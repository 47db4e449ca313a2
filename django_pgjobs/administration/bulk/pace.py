"""Pace of a bulk act: how many jobs come next, as a pure function."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final

from ...store.administer import Ends
from ..operations.selection import BATCH

#: Seconds for which a batch may make up: maintenance may have been busy, or down for an hour.
_BURST: Final = 2.0

#: With fewer ends than this, one failure says nothing about the others.
_ENDS_AT_LEAST: Final = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Pace:
    """How fast a bulk act goes, and what stops it.

    Attributes:
        rate: jobs a second; None for as fast as can be.
        trial: so many first, and the others when those are completed; 0 for no trial.
        tolerance: the share of redriven jobs that may fail again before it stops; None for any.
    """

    rate: float | None = None
    trial: int = 0
    tolerance: float | None = None


ALL_AT_ONCE: Final = Pace()


@dataclass(frozen=True, slots=True)
class Batch:
    """The next step: so many jobs, none for now, or nothing any more.

    Attributes:
        size: 0 for waiting.
        credit: time that the next batch has already, because no batch has half a job.
        stopped: the counts for which nothing more is done; empty unless it is so.
    """

    size: int
    credit: timedelta = timedelta(0)
    stopped: dict[str, int] = field(default_factory=dict)


def next_batch(pace: Pace, ends: Ends, *, done: int, elapsed: timedelta) -> Batch:
    """Decide how many jobs come next.

    Args:
        pace: that was asked for.
        ends: how the last jobs have fared that it has redriven.
        done: jobs dealt with so far.
        elapsed: since the last batch.
    """
    is_trial = 0 < done <= pace.trial
    if is_trial and ends.dead:
        return Batch(0, stopped={"dead": ends.dead, "of": done})
    ended = ends.completed + ends.failed
    if (
        pace.tolerance is not None
        and ended >= _ENDS_AT_LEAST
        and ends.failed >= pace.tolerance * ended
    ):
        return Batch(0, stopped={"failed": ends.failed, "of": ended})
    if is_trial and ends.unfinished:
        return Batch(0)
    if pace.trial and not done:
        return Batch(pace.trial)
    return _throttled(pace.rate, elapsed)


def _throttled(rate: float | None, elapsed: timedelta) -> Batch:
    """Token bucket: what has run into it since the last batch may come now."""
    if rate is None:
        return Batch(BATCH)
    tokens = min(elapsed.total_seconds() * rate, max(1.0, _BURST * rate), BATCH)
    return Batch(int(tokens), credit=timedelta(seconds=(tokens - int(tokens)) / rate))
