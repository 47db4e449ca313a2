"""Fetcher: claim one batch of jobs, check their gates, and start the ones that may run."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from time import perf_counter
from typing import Final

from ...store.claim import ClaimedJob
from ..finish.measurements import Measurements
from .admission import Admission
from .caps import CapSlots
from .chunks import Chunks
from .context import ClaimContext
from .idleness import Sleeper
from .tenant_walk import TenantWalker

#: Seconds that handlers get to start after an idle worker's claim.
_HEAD_START: Final = 0.001


@dataclass(slots=True, kw_only=True)
class Fetcher:
    """Takes jobs from the database to the pools. ``start`` receives the admitted jobs."""

    context: ClaimContext
    walker: TenantWalker
    chunks: Chunks
    admission: Admission
    caps: CapSlots
    sleeper: Sleeper
    measurements: Measurements
    start: Callable[[list[ClaimedJob]], None]

    def fetch(self) -> list[ClaimedJob]:
        """Claim jobs from one queue and start them. Return all of them, including blocked ones."""
        session = self.context.session
        started_at = perf_counter()
        jobs = self.walker.claim(
            session.connection,
            self.context.settings.claim_batch_size,
            self.admission.room,
            is_hurried=self.caps.needs_refill,
        )
        seconds = perf_counter() - started_at
        if not jobs:
            return jobs
        queue = jobs[0].queue_name
        jobs += self.chunks.fill(session.connection, jobs)
        admitted = self.admission.admit(session.connection, jobs)
        self.start(admitted)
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
