"""Escalation: decide when a problem has outgrown its alert, which would otherwise mask it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from ..observability.errors import escalation_threshold
from ..observability.status.problems import Kind, Problem

#: These count the jobs that were lost in the last day, so they stay open while nothing happens.
_LOSSES: Final = frozenset({Kind.DEAD_JOBS, Kind.EXPIRED_JOBS, Kind.CANCELLED_DEPENDENTS})


@dataclass(slots=True, kw_only=True)
class Growth:
    """The size of an incident since its first alert.

    Attributes:
        active_at: when it last grew or lost a job.
        worse_at: since when it has deserved another alert; None if it doesn't.
        size: the sum of its problems and their consequences, at the last check.
        threshold: the size that deserves another alert.
        earlier: its size before it returned; None unless that return awaits its alert.
        lost: how many of its jobs were dead, expired or cancelled at the last check.
        total_lost: all that ever were, including those that were redriven or are too old to count.
    """

    alerted_at: datetime
    active_at: datetime
    worse_at: datetime | None = None
    size: int = 0
    threshold: int = 0
    earlier: int | None = None
    lost: int = 0
    total_lost: int = 0

    def measure(self, problems: Sequence[Problem], now: datetime, quiet: timedelta) -> None:
        """Record the incident's problems at a check. ``quiet`` is the length of a quiet spell."""
        parts = parts_of(problems)
        size = sum(one.size for one in parts)
        keys = {one.key for one in problems}
        losses = [one for one in parts if one.kind in _LOSSES]
        lost = sum(one.size for one in losses if one.key in keys)
        # The size alone misses a daily job that dies just as yesterday's stops counting.
        times = [now - one.last_age for one in losses if one.last_age is not None]
        active_at = now if size > self.size else max([self.active_at, *times])
        has_returned = lost > 0 and active_at - self.active_at >= quiet
        if has_returned:
            self.earlier = min(self.size, size)
        self.total_lost += max(lost - self.lost, int(has_returned and size <= self.size))
        # Follow a shrinking problem down, but not at once for a backlog, which may rise and fall.
        if self.lost or now - self.alerted_at >= quiet:
            self.threshold = min(self.threshold, escalation_threshold(size))
        is_worse = size >= self.threshold or self.earlier is not None
        self.worse_at = (self.worse_at or now) if is_worse else None
        self.size, self.lost, self.active_at = size, lost, active_at

    def note_alert(self, now: datetime) -> None:
        """Record that the current size has been reported."""
        # The jobs of this morning's outage must not raise the threshold for this evening's.
        earlier = self.earlier or 0
        self.threshold = earlier + escalation_threshold(self.size - earlier)
        self.alerted_at, self.worse_at, self.earlier = now, None, None


def parts_of(problems: Sequence[Problem]) -> list[Problem]:
    """Return the problems and their consequences."""
    return [part for one in problems for part in (one, *one.consequences)]
