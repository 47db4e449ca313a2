"""Idle back-off: how a worker without work waits, when producers are to wake it, and LISTEN.

::

    polls every 10 ms ──> marks itself idle ──> polls on every 10 ms ──> sleeps until woken

A producer that has just seen no idle worker relies on that for a moment and does not notify. So
that its job is not missed, a worker polls for longer than that moment after it has marked itself
idle; only then it sleeps up to the poll interval.

A worker that is marked idle may be woken for each job, which costs the producer a little. So it
withdraws the mark when it has work all the time, and for those queues of which it cannot take
another job; not when a job comes now and then, for then it would update the mark twice for each.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from random import Random
from time import monotonic
from typing import Any, Final

import psycopg
from psycopg import sql

from ...store.connections.sessions import Session
from ..service_thread import ServiceThread

#: Seconds between two polls until the worker may sleep; doubled each time if it cannot be woken.
POLL_EVERY: Final = 0.01

#: A worker marks itself idle when it has found nothing for so many seconds.
IDLE_AFTER: Final = 0.03

#: It polls on for so many seconds after that: longer than a producer relies on having seen no idle
#: worker, with room for a slow machine (producer/waking.py).
POLL_ON_FOR: Final = 0.75

#: It marks itself again after so many seconds: who was silent for long is dropped from the list of
#: workers, and comes back to it without a mark.
MARK_EVERY: Final = 60.0

#: A worker withdraws its idle mark after so many seconds of work without a gap of IDLE_AFTER.
BUSY_AFTER: Final = 0.3

#: It withdraws the mark for a queue after so many seconds in which no job of it could begin.
FULL_AFTER: Final = 0.005

#: Seconds between two stagings of a busy worker.
STAGE_EVERY: Final = 0.1

#: Seconds to wait for a notification before checking whether to stop.
_TURN: Final = 1.0

#: Seconds between two checks that the server is still there.
_CHECK_EVERY: Final = 30.0


class Idleness:
    """The worker's idle mark, its waits between polls, and when its next chores are due.

    Args:
        poll_interval: longest sleep.
        listens: False for a worker that cannot be woken: it is never marked, and polls less and
            less often.
    """

    def __init__(self, poll_interval: timedelta, *, listens: bool = True) -> None:
        self._longest = poll_interval.total_seconds()
        self._listens = listens
        self._wait = POLL_EVERY
        self._due_at: float | None = None
        self._worked_at = self._busy_since = monotonic()
        #: The queues in the worker's mark; None while that is not known.
        self._advertised: frozenset[str] | None = frozenset()
        self._advertised_at = 0.0
        self._marked_at = 0.0
        self.stage_at = 0.0
        self.discover_at = 0.0

    @property
    def is_advertised(self) -> bool:
        """True when the worker is marked idle for any queue, or may be."""
        return self._advertised is None or bool(self._advertised)

    def is_advertised_for(self, queues: frozenset[str]) -> bool:
        """Return whether the worker is marked idle for one of ``queues``, or may be."""
        return bool(queues) and (self._advertised is None or bool(self._advertised & queues))

    def note_work(self) -> None:
        """Note that there is work."""
        now = monotonic()
        if now - self._worked_at >= IDLE_AFTER:
            self._busy_since = now
        self._worked_at = now
        self._wait = POLL_EVERY

    def should_advertise(self, queues: frozenset[str]) -> bool:
        """Return whether it is time to mark the worker idle for ``queues``.

        Args:
            queues: for which it has room and has found nothing.
        """
        now = monotonic()
        is_due = self._advertised != queues or now - self._marked_at >= MARK_EVERY
        return self._listens and bool(queues) and is_due and now - self._worked_at >= IDLE_AFTER

    def note_advertised(self, queues: frozenset[str]) -> None:
        """Note for which queues the worker has just been marked idle; empty for none."""
        self._marked_at = monotonic()
        if self._advertised is None or not queues <= self._advertised:
            self._advertised_at = self._marked_at
        self._advertised = queues

    def note_woken(self, queue: str) -> None:
        """Note that the worker was woken for ``queue``.

        A producer may have seen the mark long before it commits. If the mark is gone by then, the
        worker has to withdraw it once more, and so passes the wake-up on.
        """
        if self._advertised is not None and queue not in self._advertised:
            self._advertised = None

    def note_unsure(self) -> None:
        """Note that the mark may be lost, or may never have been written."""
        if self._listens:
            self._advertised = None

    def should_withdraw(self) -> bool:
        """Return whether the mark is to be withdrawn: the worker has had work all the time."""
        return self.is_advertised and self._worked_at - self._busy_since >= BUSY_AFTER

    def note_staged(self, next_due: timedelta | None) -> None:
        """Note that jobs were just staged; the next waiting one is due in ``next_due``."""
        now = monotonic()
        self.stage_at = now + STAGE_EVERY
        self._due_at = None if next_due is None else now + next_due.total_seconds()

    def next_wait(self, queues: frozenset[str]) -> float:
        """Return the seconds to wait, no longer than until a waiting job is due.

        Args:
            queues: for which the worker has room. It is woken only for those in its mark.
        """
        if self._advertised == queues and monotonic() - self._advertised_at >= POLL_ON_FOR:
            wait = self._longest
        else:
            wait = min(self._wait, self._longest)
        if not self._listens:
            self._wait = min(2 * self._wait, self._longest)
        if self._due_at is not None:
            wait = min(wait, max(0.0, self._due_at - monotonic()))
        return wait


class Listener(ServiceThread):
    """A thread that calls ``wake`` for each notification on the worker's own channel.

    It never stays in a transaction: a listener that did would fill the server's notification
    queue. After every (re)connect it wakes the worker once, for what was missed.

    Args:
        session: a connection of its own.
        channel: a plain name.
        wake: called in this thread with the name of a queue that has work, or with an empty text;
            must return at once.
        random: source of jitter.
    """

    def __init__(
        self, *, session: Session, channel: str, wake: Callable[[str], None], random: Random
    ) -> None:
        super().__init__(
            "pgjobs-listener",
            session=session,
            complaint="Listening failed, will retry",
            random=random,
        )
        self._channel = channel
        self._wake = wake
        self._listening: psycopg.Connection[Any] | None = None
        self._check_at = 0.0

    def stop(self, *, timeout: float = 2 * _TURN) -> None:
        """End the thread."""
        super().stop(timeout=timeout)

    def _step(self) -> None:
        connection = self._session.connection
        if connection is not self._listening:
            connection.execute(sql.SQL("LISTEN {}").format(sql.Identifier(self._channel)))
            self._listening = connection
            self._check_at = monotonic() + _CHECK_EVERY
            self._wake("")
        for notification in connection.notifies(timeout=_TURN, stop_after=1):
            self._wake(notification.payload)
        if monotonic() >= self._check_at:
            # Nothing else would detect a connection that was cut silently.
            connection.execute("SELECT 1")
            self._check_at = monotonic() + _CHECK_EVERY

    def _after_error(self) -> None:
        self._listening = None
