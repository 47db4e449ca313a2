"""Idle backoff: how a worker with no work waits, and how producers wake it with NOTIFY.

::

    polls every 10 ms ──> marks itself idle ──> keeps polling briefly ──> sleeps until woken

The *idle mark* is a list of queues in the worker's row. It asks producers to send a NOTIFY when
they enqueue a job there. To *withdraw* the mark is to remove queues from it.

A producer that has just seen no idle worker caches that for a moment and does not notify. So that
its job is not missed, a worker keeps polling for longer than that after it marks itself idle. Only
then does it sleep for up to the poll interval.

A marked worker may be notified of every job, which costs the producer a little. So the worker
withdraws the mark when it is continuously busy, and for queues whose pools are full. It keeps the
mark when jobs arrive only occasionally, or it would update the mark twice for each job.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from time import monotonic
from typing import Final

from ...store.claim.claiming import list_queues, mark_idle, wake_idle_workers
from ...store.connections.poolers import must_poll, report_pooler
from .by_name import ByNameClaimer
from .context import ClaimContext

#: Seconds between polls until the worker may sleep. Doubles each time if it does not listen.
POLL_EVERY: Final = 0.01

#: The longest first wait after a job, for a worker that does not listen.
FIRST_POLL_WITHIN: Final = 0.08

#: Seconds without work before a worker marks itself idle.
IDLE_AFTER: Final = 0.03

#: Seconds that it keeps polling after that. Longer than a producer caches "no worker is idle"
#: (producer/waking.py), with a margin for a slow machine.
POLL_ON_FOR: Final = 0.75

#: Polls after a wake-up that found no job. The claim may have skipped it because another session
#: held its row or its tenant's cap for a moment, and there will be no second wake-up.
POLLS_AFTER_WAKE: Final = 3

#: Seconds between refreshes of the mark. A worker that was unresponsive for long is deleted from
#: the table of workers, and comes back without its mark.
MARK_EVERY: Final = 60.0

#: Seconds of work, with no gap of IDLE_AFTER, before a worker withdraws its mark.
BUSY_AFTER: Final = 0.3

#: Seconds without a free slot for a queue before a worker withdraws its mark for that queue.
FULL_AFTER: Final = 0.005


class IdleBackoff:
    """Decides when to set and withdraw the idle mark, and how long to sleep. Does no I/O.

    A worker that does not listen cannot be woken: it is never marked, and polls less and less
    often, down to once per ``poll_interval``.
    """

    def __init__(self, poll_interval: timedelta, *, listens: bool = True) -> None:
        self._longest = poll_interval.total_seconds()
        self._listens = listens
        self._wait = POLL_EVERY
        self._polls_left = 0
        self._worked_at = monotonic()
        self._busy_since = self._worked_at
        #: The queues in the mark, or None while that is unknown.
        self._marked: frozenset[str] | None = frozenset()
        self._marked_at = 0.0
        self._queue_added_at = 0.0

    @property
    def is_marked(self) -> bool:
        """True if the worker is, or may be, marked idle for any queue."""
        return self._marked is None or bool(self._marked)

    def is_marked_for(self, queues: frozenset[str]) -> bool:
        """Return whether the worker is, or may be, marked idle for one of ``queues``."""
        return bool(queues) and (self._marked is None or bool(self._marked & queues))

    def note_work(self) -> None:
        """Note that a claim has found jobs."""
        now = monotonic()
        if now - self._worked_at >= IDLE_AFTER:
            self._busy_since = now
        # A worker that doesn't listen first waits a third of the gap between its last two jobs,
        # because quick polls pay off only if jobs follow each other quickly.
        wait = 0.0 if self._listens else (now - self._worked_at) / 3
        self._wait = min(max(POLL_EVERY, wait), FIRST_POLL_WITHIN)
        self._worked_at = now
        self._polls_left = 0

    def should_mark(self, queues: frozenset[str]) -> bool:
        """Return whether to mark the worker idle for ``queues``, which have slots but no jobs."""
        now = monotonic()
        is_mark_outdated = self._marked != queues or now - self._marked_at >= MARK_EVERY
        is_idle = now - self._worked_at >= IDLE_AFTER
        return self._listens and bool(queues) and is_mark_outdated and is_idle

    def note_marked(self, queues: frozenset[str]) -> None:
        """Note that the mark was just set to exactly ``queues``."""
        self._marked_at = monotonic()
        if self._marked is None or not queues <= self._marked:
            self._queue_added_at = self._marked_at
        self._marked = queues

    def note_woken(self, queue: str) -> None:
        """Note that the worker was notified of a job in ``queue``.

        A producer may read the mark long before it commits, so a notification can arrive for a
        queue that is no longer in the mark. Then set the mark to unknown, so that
        ``Sleeper.withdraw`` runs again and wakes another worker for the job.
        """
        self._polls_left = POLLS_AFTER_WAKE
        if self._marked is not None and queue not in self._marked:
            self._marked = None

    def note_mark_unknown(self) -> None:
        """Note that the mark may have been lost, or never written."""
        if self._listens:
            self._marked = None

    def should_withdraw(self) -> bool:
        """Return whether the worker has been busy long enough to withdraw its mark."""
        return self.is_marked and self._worked_at - self._busy_since >= BUSY_AFTER

    def next_wait(self, queues: frozenset[str]) -> float:
        """Return the seconds until the next poll, given the ``queues`` that have free slots.

        That is the whole poll interval if producers are sure to notify the worker of a new job.
        """
        will_be_notified = (
            self._marked == queues and monotonic() - self._queue_added_at >= POLL_ON_FOR
        )
        may_sleep = will_be_notified and not self._polls_left
        wait = self._longest if may_sleep else min(self._wait, self._longest)
        self._polls_left = max(self._polls_left - 1, 0)
        if not self._listens:
            self._wait = min(2 * self._wait, self._longest)
        return wait


class Sleeper(IdleBackoff):
    """Carries out the backoff for a claimer: writes the idle mark, and sleeps."""

    def __init__(self, context: ClaimContext, by_name: ByNameClaimer) -> None:
        super().__init__(context.settings.poll_interval, listens=context.settings.listen)
        self._context = context
        self._by_name = by_name
        #: The queues that had no free slot when the last claim started.
        self._skipped: frozenset[str] = frozenset()

    def before_claim(self) -> None:
        """Note the queues that the claim may skip, because their pools are full."""
        served = self._context.order.served
        self._skipped = served - self._context.capacity.with_free_slots(served)

    def sleep(self, longest: float, on_sleep: Callable[[], None]) -> None:
        """Sleep until woken, or until a full pool frees a slot. Calls ``on_sleep`` first."""
        self._adapt_to_pooler()
        capacity = self._context.capacity
        order = self._context.order
        free_queues = capacity.with_free_slots(order.served)
        full_queues = order.served - free_queues
        # These queues may have jobs that the last claim had no slot for. No second NOTIFY comes
        # for those, so wake up as soon as one of the queues has a free slot.
        unread_queues = full_queues | self._skipped
        self._skipped = frozenset()

        def has_new_slot() -> bool:
            return bool(capacity.with_free_slots(unread_queues)) or self._by_name.is_ready()

        if self.is_marked_for(full_queues):
            # Most jobs finish soon, so wait a moment before withdrawing the mark for full queues.
            if not self._context.in_flight.wait_for(has_new_slot, timeout=FULL_AFTER):
                self.withdraw(keep=free_queues)
            return
        if self.should_mark(free_queues):
            self._mark(free_queues)
        timeout = min(self.next_wait(free_queues), longest)
        on_sleep()
        self._by_name.wait_for(has_new_slot, timeout=timeout)

    def withdraw(self, keep: frozenset[str] = frozenset()) -> None:
        """Withdraw the mark for all queues but ``keep``, and wake other workers.

        This worker may have been woken for a job it has no slot for, or for more than it claimed.
        """
        if self.is_marked:
            self._mark(keep)
            connection = self._context.session.connection
            if queues := list_queues(connection):
                wake_idle_workers(connection, queues, count=1)

    def _adapt_to_pooler(self) -> None:
        """Switch to polling while a pooler drops notifications, so that producers wake others."""
        settings = self._context.settings
        alias = settings.listen_database or settings.database
        self._listens = settings.listen and not must_poll(alias)
        if not self._listens:
            report_pooler(alias)
            self.withdraw()

    def _mark(self, queues: frozenset[str]) -> None:
        connection = self._context.session.connection
        worker_id = self._context.worker_id
        can_be_woken = mark_idle(connection, worker_id=worker_id, queues=queues)
        self.note_marked(queues if can_be_woken else frozenset())
