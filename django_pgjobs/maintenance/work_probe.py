"""Idle maintenance: one statement a second tells which services have work. The others sleep.

Otherwise each *service* (a maintenance task, such as the reaper) would query an idle database at
its own interval. For each service, the statement returns whether it has work, and a *mark*: a
value that wakes the service whenever it changes.

Some services go through their rows in a *sweep*, which takes several runs. A service never sleeps
in the middle of a sweep.
"""

from __future__ import annotations

from typing import Final

from ..store.execute import Executor, LastResult
from ..store.maintenance.upkeep import find_maintenance_work
from .service import Report

#: Seconds between two probes.
TICK: Final = 1.0

#: Seconds after which a sleeping service runs anyway, to prune its tables and as a safety net.
LONGEST_SLEEP: Final = 300.0


class WorkProbe:
    """Knows which services may sleep. With a new probe, all are awake until they have run.

    A service is awake while the probe's statement finds work for it, when its mark changes, and
    when its last report says so. Times are on the monotonic clock.
    """

    def __init__(self) -> None:
        self._last = LastResult()
        self._marks: dict[str, str | None] = {}
        # The services for which the last probe found no work, and those in the middle of a sweep.
        self._idle: set[str] = set()
        self._sweeping: set[str] = set()
        # When each service must run even without work. One that is missing here is awake.
        self._wake_at: dict[str, float] = {}

    def look(self, connection: Executor) -> None:
        """Ask the database for work. If that fails, no service sleeps."""
        self._idle.clear()
        for name, has_work, mark in find_maintenance_work(connection, self._last):
            if mark != self._marks.get(name):
                self._marks[name] = mark
                self.wake(name)
            elif not has_work:
                self._idle.add(name)

    def wake(self, name: str) -> None:
        """Keep a service awake until it has run."""
        self._wake_at.pop(name, None)

    def sleeps_until(self, name: str) -> float:
        """Return when a service wakes at the latest, or zero if it is awake."""
        may_sleep = name in self._idle and name not in self._sweeping
        return self._wake_at.get(name, 0.0) if may_sleep else 0.0

    def note_run(self, name: str, report: Report, now: float) -> None:
        """Note that a service has run without an error."""
        latest = now + LONGEST_SLEEP
        if name in self._sweeping:
            # The sweep may already have passed the gate or job whose change woke the service. So
            # keep its wake-up time, and another sweep follows.
            latest = self._wake_at.get(name, 0.0)
        max_sleep = 0 if report.is_full else report.max_sleep
        self._wake_at[name] = min(latest, now + max_sleep)
        self._sweeping.discard(name)
        if report.is_partial:
            self._sweeping.add(name)
