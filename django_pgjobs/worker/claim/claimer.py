"""Claimer: the loop that claims jobs while the pools have room and sleeps while there are none.

``Claimer._step`` is the whole loop. Its parts are in fetcher.py (claim and start one batch),
bypass.py (claim by name while saturated), caps.py (refill the slots of capped tenants),
idleness.py (sleep until woken) and chores.py.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import Final

from ...store.claim import ClaimedJob
from ..service_thread import ServiceThread
from .chores import CHECK_PREFETCH_EVERY, Chores, WorkFinder
from .context import ClaimContext
from .fetcher import Fetcher
from .idleness import FULL_AFTER, POLL_EVERY

#: Round trips in which a small job runs, is recorded and unblocks the next one.
_HANDOFF_TRIPS: Final = 8


class Claimer(ServiceThread):
    """The thread that claims jobs from one database and hands them to the pools.

    With ``--until-empty``, it calls ``on_empty`` instead of sleeping when nothing is in flight and
    it finds no job that could run now. Tests set ``now`` to stage jobs by their own clock.
    """

    def __init__(
        self,
        context: ClaimContext,
        fetcher: Fetcher,
        finder: WorkFinder,
        chores: Chores,
        on_empty: Callable[[], None] | None,
    ) -> None:
        super().__init__(
            "pgjobs-claimer",
            session=context.session,
            failure_message="Claiming failed, will retry",
            random=context.random,
            stopping=context.stopping,
        )
        self._context = context
        self._fetcher, self._caps, self._sleeper = fetcher, fetcher.caps, fetcher.sleeper
        self._bypass = fetcher.bypass
        self._chores = chores
        self._on_empty = on_empty
        self._shard = context.settings.database
        self._has_slept = self._has_polled = False
        self.finder = finder
        self.now: datetime | None = None

    def prefer(self, queue: str) -> None:
        """Claim as soon as possible, trying ``queue`` first. Thread-safe."""
        self._context.order.prefer(queue)
        self._context.in_flight.wake_claimer()

    def note_notified(self, queue: str) -> None:
        """Handle a NOTIFY for ``queue``. An empty name means one may have been missed."""
        if not queue:
            self._sleeper.poll_soon()
            self._context.in_flight.wake_claimer()
            return
        if queue not in self._context.order:
            if not self.finder.discovers_queues:
                return
            self.finder.discover_at = 0.0
        self._sleeper.notified.add(queue)
        self.prefer(queue)

    def _step(self) -> None:
        """Wait for room in the pools, claim once, and sleep if there is nothing to claim."""
        self._chores.run()
        if self._is_still_idle():
            self._sleep()
            return
        has_turn = self._wait_for_turn()
        has_room = has_turn and self._has_room()
        if self._stopping.is_set():
            return
        # Read before the claim: if no handler is running, the claim sees all that they enqueued.
        had_none_in_flight = not self._context.in_flight
        jobs = self._claim(has_turn=has_turn, has_room=has_room)
        until_empty = self._on_empty is not None

        if not has_room:
            self._sleeper.withdraw()
            self.finder.stage_if_due(self.now)
        elif jobs:
            self._continue_after_jobs()
        elif self._caps.needs_refill():
            # The claim may have skipped queues, so it does not prove that the worker is idle.
            self.finder.stage_if_due(self.now)
            self._pause()
        elif not (self.finder.stage(self.now) or self.finder.discover_if_due(force=until_empty)):
            self._sleeper.note_polled()
            self._sleep_or_report_empty(had_none_in_flight=had_none_in_flight)

    def _is_still_idle(self) -> bool:
        """Poll if nothing has woken the worker. That is cheaper than a claim for each queue."""
        has_slept, self._has_slept = self._has_slept, False
        is_woken = self._sleeper.notified or self._context.order.woken or self._caps.needs_refill()
        is_woken = is_woken or self._bypass.is_ready()
        if has_slept or is_woken:
            self._has_polled = False
        if not has_slept or is_woken or self._stopping.is_set() or self._on_empty:
            return False
        if not self._has_room() or (self.finder.due_in() == 0 and self.finder.stage(self.now)):
            return False
        has_work = self.finder.poll()
        self._sleeper.note_polled()
        self._has_polled = True
        return not has_work

    def _continue_after_jobs(self) -> None:
        """Sleep if the claim has taken all the jobs there are, or else prepare for the next."""
        order, until_empty = self._context.order, self._on_empty is not None
        if order.expected is not None:
            # The claim has drained its queue, and has read the time of the next waiting job.
            self.finder.note_next_job(self._fetcher.walker.next_due)
        if not self._is_keeping_up():
            order.expect_any()
            self.finder.stage_if_due(self.now)
        self.finder.discover_if_due(force=until_empty)
        if order.expected == set():
            self._sleep()
        elif order.is_empty and not until_empty:
            # These were the last jobs, and an empty claim would compete with their handlers.
            self._pause()

    def _is_keeping_up(self) -> bool:
        """Return whether the worker knows where its jobs are, and needs no empty claim."""
        return (
            self._context.order.expected is not None
            # Otherwise it would not have learned of jobs in its other queues.
            and (self._has_polled or self._sleeper.is_marked)
            and min(self._sleeper.poll_in(), self.finder.due_in()) > 0
            and not (self._caps.needs_refill() or self._on_empty)
        )

    def _wait_for_turn(self) -> bool:
        """Wait briefly for room in the pools and for this shard's turn. Return True on both."""
        timeout = FULL_AFTER if self._sleeper.is_marked else CHECK_PREFETCH_EVERY
        timeout = min(timeout, self._chores.exhaustion.due_in())
        has_turn = self._bypass.wait_for(self._take_turn, timeout=timeout)
        self._sleeper.apply_notifications()
        return has_turn

    def _take_turn(self) -> bool:
        return self._context.turns.take(self._shard, self._can_claim)

    def _can_claim(self) -> bool:
        return self._has_room() or self._bypass.is_ready()

    def _has_room(self) -> bool:
        return bool(self._context.capacity.with_room(self._context.order.served))

    def _claim(self, *, has_turn: bool, has_room: bool) -> list[ClaimedJob]:
        """Claim if there is room. Even without room, hand over capped tenants' free slots."""
        order = self._context.order
        self._caps.before_claim()
        self._sleeper.before_claim()
        jobs = self._fetcher.fetch(has_room=has_room) if has_turn else []
        if has_turn:
            wants_more = bool(jobs) and not (order.is_empty or order.expected == set())
            self._context.turns.end(self._shard, wants_more=wants_more or not has_room)
        self._caps.after_claim(jobs)
        return jobs

    def _sleep_or_report_empty(self, *, had_none_in_flight: bool) -> None:
        if self._on_empty is None or not had_none_in_flight:
            self._sleep()
        # Jobs that were waiting for the last ones to finish may still be blocked.
        elif not self._chores.admission.unblock_all(self._session.connection):
            self._on_empty()

    def _pause(self) -> None:
        """Wait for a wake-up, but only briefly: no claim has proved that every queue is empty."""
        longest = self._context.stretch(POLL_EVERY, trips=_HANDOFF_TRIPS)
        timeout = min(longest, self.finder.due_in(), self._chores.due_in())
        self._context.in_flight.wait_for(self._caps.has_new_slot, timeout=timeout)

    def _sleep(self) -> None:
        self._context.order.expect_none()
        timers = [self.finder.due_in, self._chores.due_in, self._sleeper.poll_in]
        self._sleeper.sleep(timers, self._note_waiting)
        self._has_slept = True

    def _after_error(self) -> None:
        self._context.turns.end(self._shard, wants_more=False)
        # A server crash empties the workers table, and with it the flag that requests a NOTIFY.
        self._sleeper.note_unsure()
        self._context.order.expect_any()
        self._chores.orphans.note_error()

    def _before_end(self) -> None:
        self._sleeper.withdraw()
        self._chores.release_orphans()
