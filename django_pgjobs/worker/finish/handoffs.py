"""Handoffs: record a job's success and claim the job that waits for it, in one transaction.

Otherwise the next job of a group, a limit or a chain starts after up to four round trips and three
commits. The finisher makes the handoff, and the claimer starts its jobs like those of any claim.

A handoff must overtake nothing. So it needs a free slot, and a claimer that has found no other
job. It is only a shortcut: the usual unblocking follows its commit, and finds what it has missed.
See docs/internals/gates.md.
"""

from __future__ import annotations

import threading
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Any

import psycopg

from ...producer.gates.dependents import mark_parents
from ...producer.gates.unblocking import unblock_paused_tenants
from ...store.claim.claiming import ClaimedJob
from ...store.connections.bounded import BoundedConnection
from ...store.execute import Call, run
from ...store.gates.handoffs import Handoff, hand_off
from ...store.gates.unblocking import LINES_AT_ONCE
from ..claim.chores import OrphanedClaims
from ..claim.context import ClaimContext
from ..unblocker import Unblocker


@dataclass(slots=True)
class Handoffs:
    """What a finisher and its claimer share for handoffs.

    Attributes:
        lock: Held from a handoff's claim until its jobs are in ``claims``. While the claimer holds
            it and ``claims`` is empty, every job that the worker knows to own is in flight.
        claims: The jobs that the claimer has yet to start, and when their handoff began.
        is_claimer_idle: The claimer has found no further job to claim.
    """

    context: ClaimContext
    unblocker: Unblocker
    orphans: OrphanedClaims
    lock: threading.Lock = field(default_factory=threading.Lock)
    claims: deque[tuple[list[ClaimedJob], float]] = field(default_factory=deque)
    is_claimer_idle: bool = False
    #: The names whose latest end has unblocked a job. Nothing else predicts that a job will.
    _unblocking_names: set[str] = field(default_factory=set)
    _has_unblocked: bool = False

    def is_expected(self, ended: Sequence[ClaimedJob]) -> bool:
        """Return whether other jobs probably wait for these."""
        names = self._unblocking_names
        return bool(names) and any(job.job_name in names for job in ended)

    def note_end(self, ended: Sequence[ClaimedJob], queues: Mapping[str, int]) -> bool:
        """Return whether these jobs' end has unblocked any: in a handoff, or in ``queues``."""
        has_unblocked = self._has_unblocked or bool(queues)
        self._has_unblocked = False
        if has_unblocked:
            self._unblocking_names.update(job.job_name for job in ended)
        elif self._unblocking_names:
            self._unblocking_names.difference_update(job.job_name for job in ended)
        return has_unblocked

    def complete(
        self,
        ended: Sequence[ClaimedJob],
        connection: psycopg.Connection[Any],
        name: str,
        params: Mapping[str, Any],
    ) -> list[tuple[Any, ...]]:
        """Like ``run``, for the statement that completes jobs. Make it a handoff if possible."""
        ended = [job for job in ended if job.job_name in self._unblocking_names]
        handoff = None
        # The test helpers use the caller's connection, and must claim only when they are asked to.
        if isinstance(connection, BoundedConnection) and self.lock.acquire(blocking=False):
            try:
                handoff = self._try(connection, (name, params), ended)
            finally:
                self.lock.release()
        if handoff is None:
            return run(connection, name, params)
        self._has_unblocked = bool(handoff.queues)
        # The ordinary unblocking, which follows, also checks the dependents' other parents.
        mark_parents(connection, handoff.next_parents)
        ended[0].gates = [*ended[0].gates, *handoff.next_parents]
        unclaimed = handoff.queues - Counter(job.queue_name for job in handoff.claimed)
        unclaimed.update(unblock_paused_tenants(connection, handoff.limits))
        self.unblocker.announce(connection, unclaimed)
        return handoff.completed

    def _try(
        self, connection: psycopg.Connection[Any], completion: Call, ended: Sequence[ClaimedJob]
    ) -> Handoff | None:
        """Make a handoff, and pass its jobs to the claimer. Return None if there was none."""
        context = self.context
        free_slots = context.capacity.free(ended[0].queue_name)
        if not free_slots or not self._may_claim(ended):
            return None
        began_at = monotonic()
        try:
            handoff = hand_off(
                connection,
                completion,
                ended,
                worker_id=context.worker_id,
                limit=min(len(ended), free_slots),
                lease=context.settings.lease_duration,
            )
        except psycopg.Error:
            # The claim may have committed. This also suspends handoffs for about a minute.
            self.orphans.note_error()
            context.in_flight.wake_claimer()
            if connection.closed:
                raise
            return None
        if handoff.claimed:
            self.claims.append((handoff.claimed, began_at))
            context.in_flight.wake_claimer()
        return handoff

    def _may_claim(self, ended: Sequence[ClaimedJob]) -> bool:
        context = self.context
        if context.stopping.is_set() or self.orphans.may_exist or not self.is_claimer_idle:
            return False
        # The slot of a capped tenant may be due to another worker: see claim/caps.py.
        if any(job.is_capped for job in ended):
            return False
        return sum(len(job.gates) for job in ended) <= LINES_AT_ONCE
