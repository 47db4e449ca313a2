"""Claimer: claim jobs while there is room for them, and back off while the queues are empty."""

from __future__ import annotations

import threading
from collections.abc import Callable
from datetime import datetime
from random import Random
from time import monotonic, perf_counter
from typing import Final

from ...conf import PgJobsSettings
from ...store.claim import (
    ClaimedJob,
    find_work_left,
    list_queues,
    list_queues_below_caps,
    list_queues_of_others,
    mark_idle,
    stage_jobs,
    wake_idle_workers,
)
from ...store.connections.sessions import Session
from ...store.execute import WorkerId
from ..attempts import AttemptsInHand
from ..capacity import Capacity, Turns
from ..finish.handover import Handover
from ..finish.measurements import Measurements
from ..finish.tally import Tally
from ..service_thread import ServiceThread
from .admission import Admission
from .chunks import Chunks
from .idleness import FULL_AFTER, POLL_EVERY, Idleness
from .orphans import OrphanedClaims
from .queue_order import QueueOrder
from .tenant_walk import TenantWalker

#: Seconds between two searches for undeclared queues.
DISCOVER_EVERY: Final = 5.0

#: Seconds between two checks whether jobs claimed ahead wait for too long.
CHECK_AHEAD_EVERY: Final = 0.5

#: Seconds between two checks whether other workers need places under a cap.
SHARE_EVERY: Final = 0.5

#: Seconds for which the claimer then claims nothing, so that they can take them.
SHARE_FOR: Final = 0.025

_STAGE_AT_MOST: Final = 1_000
_QUEUES_AT_MOST: Final = 1_000

#: Seconds that handlers get to begin after an idle worker's claim, before it claims again.
_BEGIN_FIRST: Final = 0.001

#: The same after a claim up to a cap. Shorter: another of the tenant's attempts may end meanwhile.
_BEGIN_FIRST_AT_CAP: Final = 0.0003


class Claimer(ServiceThread):
    """A thread that claims jobs and hands them to the pools.

    It also does the chores that fit between two claims: it stages waiting jobs that are due,
    releases orphaned claims, marks the worker idle for producers, and wakes other workers for jobs
    that it leaves to them.

    Args:
        session: a connection of its own.
        worker_id: of the worker.
        settings: of the project.
        order: which queue comes next.
        discovers_queues: whether to serve queues that nobody declared, too.
        capacity: how many jobs there is room for.
        in_flight: the attempts whose outcome is not written yet.
        turns: which shard's claimer gets the room.
        admission: which of the claimed jobs may begin.
        chunks: claims further jobs for handlers that take many at once.
        handover: successes under a cap, to record with the next claim.
        begin: called with the admitted jobs, to run them.
        release_stalled: called now and then, to release jobs that were claimed ahead and wait for
            too long.
        tally: written to the tables between two claims.
        measurements: notes how long claims take, and how long jobs have waited.
        stopping: set when nothing more is to be claimed.
        on_empty: called instead of resting when this worker has nothing in hand and no job is left
            that could run now; None to rest.
        random: source of jitter; a seeded one in tests.

    Attributes:
        now: stage jobs that are due by then; None for the server's clock. Only tests set it.
    """

    def __init__(
        self,
        *,
        session: Session,
        worker_id: WorkerId,
        settings: PgJobsSettings,
        order: QueueOrder,
        discovers_queues: bool,
        capacity: Capacity,
        in_flight: AttemptsInHand,
        turns: Turns,
        admission: Admission,
        chunks: Chunks,
        handover: Handover,
        begin: Callable[[list[ClaimedJob]], None],
        release_stalled: Callable[[], None],
        tally: Tally,
        measurements: Measurements,
        stopping: threading.Event,
        on_empty: Callable[[], None] | None,
        random: Random,
    ) -> None:
        super().__init__(
            "pgjobs-claimer",
            session=session,
            complaint="Claiming failed, will retry",
            random=random,
            stopping=stopping,
        )
        self._worker_id = worker_id
        self._batch_size = settings.claim_batch_size
        self._listens = settings.listen
        self._order = order
        self._discovers_queues = discovers_queues
        self._capacity = capacity
        self._in_flight = in_flight
        self._turns = turns
        self._shard = settings.database
        self._admission = admission
        self._chunks = chunks
        self._handover = handover
        self._begin = begin
        self._release_stalled = release_stalled
        self._check_ahead_at = 0.0
        self._share_at = 0.0
        self._tally = tally
        self._measurements = measurements
        self._on_empty = on_empty
        self.now: datetime | None = None
        self._idle = Idleness(settings.poll_interval, listens=settings.listen)
        self._woken_for: set[str] = set()
        self._walker = TenantWalker(
            order=order,
            worker_id=worker_id,
            lease=settings.lease_duration,
            default_weight=settings.default_quota_weight,
            random=random,
        )
        self._orphans = OrphanedClaims(
            worker_id=worker_id,
            backoff_base=settings.backoff_base,
            backoff_cap=settings.backoff_cap,
            statement_timeout=settings.statement_timeout,
        )

    def prefer(self, queue: str) -> None:
        """Claim soon, and from ``queue`` first. For any thread."""
        self._order.prefer(queue)
        self._in_flight.wake_claimer()

    def note_notified(self, queue: str) -> None:
        """Claim soon, because another process has woken this worker. For any thread.

        Args:
            queue: with a job for it; empty if a notification may have been missed.
        """
        if not queue:
            self._in_flight.wake_claimer()
            return
        if queue not in self._order:
            self._idle.discover_at = 0.0
        self._woken_for.add(queue)
        self.prefer(queue)

    def has_work_left(self) -> bool:
        """Return whether a job could run, although no claim has found it. For ``on_empty``."""
        queues = None if self._discovers_queues else self._order.names
        return find_work_left(self._session.connection, queues)

    def _step(self) -> None:
        """Wait for room and claim once; if there is no job, sleep until there may be one."""
        self._do_chores()
        timeout = FULL_AFTER if self._idle.is_advertised else CHECK_AHEAD_EVERY
        has_room = self._in_flight.wait_for(self._take_turn, timeout=timeout)
        self._note_wake_ups()
        if self._stopping.is_set():
            return
        # Read before the claim: what ended handlers have enqueued is committed, and the claim
        # sees it.
        was_empty_handed = not self._in_flight
        below_caps = self._in_flight.take_below_caps()
        with_places = below_caps | self._handover.take()
        try:
            self._note_places(with_places)
            jobs = self._claim(for_caps=bool(with_places)) if has_room else []
        finally:
            self._handover.pass_on()
        if has_room:
            self._turns.end(self._shard, wants_more=bool(jobs) and not self._order.is_empty)
        ended_meanwhile = self._in_flight.below_caps
        self._wake_for_tenants(below_caps - ended_meanwhile - {job.tenant_id for job in jobs})
        if not has_room:
            self._withdraw()
            self._stage_if_due()
        elif jobs:
            self._after_claim()
        elif with_places or self._has_place_under_cap():
            self._pause_briefly()
        elif not (self._stage() or self._discover_if_due()):
            self._end_or_rest(was_empty_handed=was_empty_handed)

    def _note_wake_ups(self) -> None:
        while self._woken_for:
            queue = self._woken_for.pop()
            self._idle.note_woken(queue)
            self._order.note_refilled(queue)

    def _do_chores(self) -> None:
        self._release_orphans()
        if monotonic() >= self._check_ahead_at:
            self._release_stalled()
            self._check_ahead_at = monotonic() + CHECK_AHEAD_EVERY
        self._tally.exchange_if_due(self._session.connection)
        self._admission.prepare(self._session.connection)

    def _claim(self, *, for_caps: bool) -> list[ClaimedJob]:
        began = perf_counter()
        jobs = self._walker.claim(
            self._handover.completing(self._session.connection),
            self._batch_size,
            self._admission.room,
            is_hurried=lambda: for_caps or self._has_place_under_cap(),
        )
        seconds = perf_counter() - began
        if jobs:
            jobs += self._chunks.fill(self._session.connection, jobs)
            admitted = self._admission.admit(self._session.connection, jobs)
            self._begin(admitted)
            self._idle.note_work()
            is_at_cap = self._walker.walks[jobs[0].queue_name].is_at_cap
            if len(admitted) < len(jobs):
                self._note_blocked(jobs, admitted)
            # Yield the GIL, or the handlers would begin only after the next statement.
            if is_at_cap:
                self._stopping.wait(_BEGIN_FIRST_AT_CAP)
            elif self._idle.is_advertised:
                self._stopping.wait(_BEGIN_FIRST)
            self._handover.pass_on(admitted)
            if self._idle.should_withdraw():
                self._withdraw()
            self._measurements.note_claim(jobs[0].queue_name, admitted, seconds)
        return jobs

    def _note_blocked(self, jobs: list[ClaimedJob], admitted: list[ClaimedJob]) -> None:
        """Treat the slots of blocked jobs under caps as freed: other workers may wait for them."""
        running = {job.id for job in admitted}
        self._in_flight.note_below_caps(
            {job.tenant_id for job in jobs if job.is_capped and job.id not in running}
        )

    def _note_places(self, tenant_ids: set[int]) -> None:
        """Favour the queues of capped tenants with a free place; share the places when due."""
        if tenant_ids:
            self._walker.note_room_under_caps()
            if monotonic() >= self._share_at:
                self._share_places(tenant_ids)
                self._share_at = monotonic() + SHARE_EVERY
        elif not self._in_flight:
            # It holds no place. If it gets one, that is for a whole turn.
            self._share_at = monotonic() + SHARE_EVERY

    def _share_places(self, tenant_ids: set[int]) -> None:
        """Leave free places under caps to other workers, if jobs wait in queues of theirs.

        Else this worker would keep the places for as long as its own queues have such jobs.
        """
        connection = self._session.connection
        queues = list_queues_of_others(
            connection, tenant_ids, queues=self._order.names, lost_after=self._walker.lease
        )
        if queues:
            wake_idle_workers(self._handover.completing(connection), queues, count=1)
            self._handover.pass_on()
            self._stopping.wait(SHARE_FOR)

    def _after_claim(self) -> None:
        """Do the chores that were put off so that the claimed jobs could begin first."""
        self._stage_if_due()
        self._discover_if_due()
        # Every queue may be exhausted though there were jobs: their tenant is at its cap now.
        if self._order.is_empty and self._on_empty is None:
            self._rest()

    def _pause_briefly(self) -> None:
        """Wait one poll, without idle back-off: the last claim may have skipped queues."""
        self._stage_if_due()
        self._in_flight.wait_for(self._has_place_under_cap, timeout=POLL_EVERY)

    def _end_or_rest(self, *, was_empty_handed: bool) -> None:
        if not was_empty_handed or self._on_empty is None:
            self._rest()
        # Jobs that waited for the last ones may not have been unblocked yet.
        elif not self._admission.unblock_all(self._session.connection):
            self._on_empty()

    def _after_step(self) -> None:
        self._handover.open()

    def _after_error(self) -> None:
        self._handover.close()
        self._turns.end(self._shard, wants_more=False)
        # The list of workers may be gone: an unclean restart of the server empties it.
        self._idle.note_unsure()
        self._orphans.note_error()

    def _before_end(self) -> None:
        self._handover.close()
        self._withdraw()
        self._release_orphans()

    def _release_orphans(self) -> None:
        if self._orphans.is_due:
            self._orphans.release(self._session.connection, self._in_flight.tokens())

    def _withdraw(self) -> None:
        if self._idle.is_advertised:
            self._withdraw_to(frozenset())

    def _withdraw_to(self, queues: frozenset[str]) -> None:
        """Withdraw the worker's idle mark except for ``queues``, and wake another for the rest.

        This one may have been woken for a job that it has no place for, or for more than it took.
        """
        self._advertise(queues)
        self._wake_others(list_queues(self._session.connection, limit=_QUEUES_AT_MOST))

    def _wake_for_tenants(self, tenant_ids: set[int]) -> None:
        """Wake other workers for tenants below their caps that this one does not go on with."""
        if tenant_ids and self._listens:
            self._wake_others(list_queues_below_caps(self._session.connection, tenant_ids))

    def _wake_others(self, queues: list[str]) -> None:
        if queues:
            wake_idle_workers(self._session.connection, queues, count=1)

    def _advertise(self, queues: frozenset[str]) -> None:
        """Mark the worker idle for ``queues``, and for no others."""
        is_listed = mark_idle(self._session.connection, worker_id=self._worker_id, queues=queues)
        self._idle.note_advertised(queues if is_listed else frozenset())

    def _take_turn(self) -> bool:
        return self._turns.take(self._shard, self._has_room)

    def _has_room(self) -> bool:
        return any(self._capacity.room(queue) > 0 for queue in self._order.names)

    def _has_place_under_cap(self) -> bool:
        return self._handover.is_waiting or bool(self._in_flight.below_caps)

    def _rest(self) -> None:
        """Wait for work. Producers wake the worker only for queues with jobs that could begin."""
        free = frozenset(queue for queue in self._order.names if self._capacity.free(queue))
        full = frozenset(self._order.names) - free

        def has_more_places() -> bool:
            return any(self._capacity.free(queue) for queue in full)

        if self._idle.is_advertised_for(full):
            # Still marked idle for queues that are full by now. Most jobs end soon: give them a
            # moment before the mark is withdrawn for these.
            if not self._in_flight.wait_for(has_more_places, timeout=FULL_AFTER):
                self._withdraw_to(free)
            return
        if self._idle.should_advertise(free):
            self._advertise(free)
        wait = self._idle.next_wait(free)
        if self._capacity.is_ahead:
            wait = min(wait, CHECK_AHEAD_EVERY)
        if (opens_in := self._admission.opens_in()) is not None:
            wait = min(wait, max(0.0, opens_in))
        self._note_waiting()
        self._in_flight.wait_for(has_more_places, timeout=wait)

    def _stage_if_due(self) -> None:
        if monotonic() >= self._idle.stage_at:
            self._stage()

    def _stage(self) -> bool:
        staged = stage_jobs(self._session.connection, limit=_STAGE_AT_MOST, now=self.now)
        self._idle.note_staged(staged.next_due)
        return staged.staged > 0

    def _discover_if_due(self) -> bool:
        """Serve queues that nobody declared, too; return True if there are new ones.

        The search is made now and then, and before the worker takes everything for done.
        """
        is_due = monotonic() >= self._idle.discover_at or self._on_empty is not None
        if not (self._discovers_queues and is_due):
            return False
        known = len(self._order.names)
        self._order.add(list_queues(self._session.connection, limit=_QUEUES_AT_MOST))
        self._idle.discover_at = monotonic() + DISCOVER_EVERY
        return len(self._order.names) > known
