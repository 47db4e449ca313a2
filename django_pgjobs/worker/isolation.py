"""Isolation: what becomes of the handlers of a worker that can't reach its database.

The worker can't tell whether the database is down for everyone and its jobs are still its own, or
it is cut off alone and other workers have taken them. With ``OUTAGE_TOLERANCE`` it assumes the
former, except for *exclusive* jobs: those in a group or with a declared concurrency limit. They
must not run beside their retry or the next job, which another worker may start after the lease:

::

    last renewal ──── lease ───────────────────────── tolerance ──> all stop, the worker exits
                        └─ exclusive handlers are told to stop
                           └─ shutdown timeout: they are force stopped
                              └─ one is still running: the worker exits

If the worker reconnects and finds that such a job was taken, it stops the handler like that of any
other lost attempt, without waiting for the shutdown timeout.
"""

from __future__ import annotations

from datetime import timedelta
from math import inf
from time import monotonic
from typing import Final

from .attempts import Attempt
from .run.stopping.halts import is_running

#: Seconds that a handler gets to return after its force stop.
_RETURN_WITHIN: Final = 2.0


class ExclusiveHandlers:
    """The handlers of exclusive jobs that were told to stop because of an outage. Thread-safe.

    Args:
        timeout: The time from that request to their force stop.
    """

    def __init__(self, timeout: timedelta) -> None:
        self._timeout = timeout.total_seconds()
        self._deadlines: dict[Attempt, float] = {}

    def add(self, attempt: Attempt) -> None:
        """Note that an attempt was told to stop. Only the first time counts."""
        self._deadlines.setdefault(attempt.chunk_members[0], monotonic() + self._timeout)

    def find_deadline(self) -> float:
        """Return the earliest force stop time of the handlers that still run, or infinity."""
        deadline = inf
        for attempt, due_at in self._deadlines.copy().items():
            if attempt.has_ended and not is_running(attempt.handler_context):
                self._deadlines.pop(attempt, None)
            else:
                deadline = min(deadline, due_at)
        return deadline

    def is_any_running(self) -> bool:
        """Return whether one of them is still running."""
        return self.find_deadline() < inf

    def is_any_stuck(self) -> bool:
        """Return whether one has outlasted its force stop, so that only an exit can end it."""
        return monotonic() > self.find_deadline() + _RETURN_WITHIN
