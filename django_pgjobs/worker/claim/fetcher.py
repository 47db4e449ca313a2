"""Fetcher: claim one batch of jobs, check their gates, and start the ones that may run."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from time import perf_counter
from typing import Final

from ...store.claim import ClaimedJob
from ..finish.measurements import Measurements
from .admission import Admission
from .bypass import Bypass
from .caps import CapSlots
from .chunks import Chunks
from .context import ClaimContext
from .idleness import Sleeper
from .slow_jobs import SlowJobs
from .tenant_walk import TenantWalker

#: Seconds that handlers get to start after an idle worker's claim.
_HEAD_START: Final = 0.001


@dataclass(slots=True, kw_only=True)
class Fetcher:
    """Takes jobs from the database to the pools.

    ``start`` receives the admitted jobs, and whether they are for the spare thread.
    """

    context: ClaimContext
    walker: TenantWalker
    bypass: Bypass
    chunks: Chunks
    admission: Admission
    slow: SlowJobs
    caps: CapSlots
    sleeper: Sleeper
    measurements: Measurements
    start: Callable[[list[ClaimedJob], bool], None]
    #: A gate has blocked all that the bypass just claimed. Thousands of such jobs may follow, so
    #: the ordinary claim goes next.
    _was_blocked: bool = False

    def fetch(self, *, has_room: bool) -> list[ClaimedJob]:
        """Claim jobs from one queue and start them. Return all of them, including blocked ones.

        Unless some queue ``has_room``, only the bypass can claim.
        """
        session = self.context.session
        started_at = perf_counter()
        jobs: list[ClaimedJob] = []
        is_spare = False
        if not (has_room and self._was_blocked):
            jobs, is_spare = self.bypass.claim(refills_cap=self.caps.needs_refill())
        is_bypass, self._was_blocked = bool(jobs), False
        if has_room and not is_bypass:
            jobs = self._claim_in_order()
        seconds = perf_counter() - started_at
        if not jobs:
            return jobs
        queue = jobs[0].queue_name
        jobs += self.chunks.fill(session.connection, jobs)
        admitted = self.admission.admit(
            session.connection, jobs, is_bypass=is_bypass, slow=self.slow
        )
        self.start(admitted, is_spare)
        self._was_blocked = is_bypass and not admitted
        self.sleeper.note_work()
        self.caps.note_blocked(jobs, admitted)
        if len(admitted) < len(jobs):
            # Some of the others may be pending again.
            self.context.order.expect_any()
        if self.sleeper.is_marked:
            # Release the GIL briefly, or handlers would start only after the next statement.
            self.context.stopping.wait(_HEAD_START)
        # Bookkeeping comes last, so that it does not delay the handlers.
        self.sleeper.withdraw_if_busy()
        self.measurements.note_claim(queue, admitted, seconds)
        return jobs

    def _claim_in_order(self) -> list[ClaimedJob]:
        context = self.context
        jobs = self.walker.claim(
            context.session.connection,
            context.settings.claim_batch_size,
            self.admission.room,
            is_hurried=self.caps.needs_refill,
        )
        has_left_jobs = bool(jobs) and context.order.expected is None
        self.bypass.note_claim(has_left_jobs=has_left_jobs or self._is_held_by_cap())
        return jobs

    def _is_held_by_cap(self) -> bool:
        walks = self.walker.walks
        active = (walks[queue] for queue in self.context.order.active & walks.keys())
        is_busy = bool(self.context.in_flight)
        return is_busy and any(walk.has_caps and not walk.is_drained for walk in active)
