"""Chores: keep the jobs that a worker has claimed from waiting or starting when they shouldn't.

The claimer does both chores between its claims. To *withdraw* an attempt is to flag it, so that
its pool requeues it instead of starting it.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from math import inf
from time import monotonic
from typing import Final

from ...conf import PgJobsSettings
from ...definitions.pools import CHILD_POOLS
from ...schema.gate_names import LIMIT
from ...states import Outcome
from ...store.claim.claiming import find_orphaned_claims
from ...store.connections.sessions import Session
from ...store.execute import Executor, FenceToken, WorkerId
from ...store.finish.finishing import UnsuccessfulEnding, end_attempts
from ...store.gates.admission import find_exhausted
from ..attempts import Attempt, AttemptsInFlight
from ..capacity import Capacity

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds between checks, while admitted jobs with limits are waiting for a slot.
_CHECK_LIMITS_EVERY: Final = 0.05

#: Seconds after which a statement sent before an error can no longer reach the server. Longer than
#: the sessions' tcp_user_timeout.
_LATEST_ARRIVAL: Final = 30.0

_MAX_ORPHANS: Final = 1_000

#: Builds the ending that requeues an orphan. ``has_started=None`` lets the job's row say whether
#: it has started: after a failover, an orphan may have run, and its outcome may have been lost.
_requeue: Final = partial(
    UnsuccessfulEnding, outcome=Outcome.RELEASED, delay=timedelta(0), has_started=None
)


@dataclass(slots=True)
class ExhaustedLimitChecker:
    """Keeps prefetched jobs from starting after another worker has found their limit exhausted.

    A limit is *exhausted* for a while after a handler has raised ``LimitExhausted``.
    """

    in_flight: AttemptsInFlight
    capacity: Capacity
    _due_at: float = inf

    def note(self, attempts: Sequence[Attempt]) -> None:
        """Schedule a check if these new attempts may wait for a slot, or for a new process."""
        pools = {attempt.pool for attempt in attempts if attempt.job.gates}
        if pools and (pools & CHILD_POOLS or self.capacity.has_prefetched):
            self._due_at = min(self._due_at, monotonic() + _CHECK_LIMITS_EVERY)

    def due_in(self) -> float:
        """Return the seconds until the next check."""
        return max(0.0, self._due_at - monotonic())

    def check_if_due(self, connection: Executor) -> None:
        """Withdraw the waiting attempts whose limits are exhausted."""
        if monotonic() < self._due_at:
            return
        waiting = (
            attempt.job
            for attempt in self.in_flight.all()
            if not (attempt.has_begun or attempt.is_withdrawn)
        )
        gates = {gate for job in waiting for gate in job.gates if gate.startswith(LIMIT)}
        if gates:
            self.in_flight.withdraw(set(find_exhausted(connection, gates)))
        self._due_at = monotonic() + _CHECK_LIMITS_EVERY if gates else inf


@dataclass(slots=True)
class OrphanedClaims:
    """Requeues *orphans*: jobs whose claim was committed but never reached the worker.

    This happens when the connection breaks between the commit and the response, or during
    admission. Letting their leases expire would cost each an attempt. So after an error, the
    worker searches for attempts that it owns but does not have in flight. It searches again once
    every statement sent before the error must have finished.
    """

    worker_id: WorkerId
    settings: PgJobsSettings
    _search_times: list[float] = field(default_factory=list)

    def note_error(self) -> None:
        """Note that a statement failed, and may have claimed jobs anyway."""
        now = monotonic()
        statement_timeout = self.settings.statement_timeout.total_seconds()
        self._search_times = [now, now + _LATEST_ARRIVAL + statement_timeout]

    @property
    def may_exist(self) -> bool:
        """Whether a search after an error is still to come."""
        return bool(self._search_times)

    @property
    def is_due(self) -> bool:
        """Whether it is time to search."""
        return self.may_exist and monotonic() >= self._search_times[0]

    def requeue_if_due(self, session: Session, in_flight: AttemptsInFlight) -> None:
        """Requeue the orphans if it is time to search. After a database error, it stays due."""
        if not self.is_due:
            return
        requeued_ids = self.requeue(session.connection, in_flight.tokens())
        if len(requeued_ids) < _MAX_ORPHANS:
            del self._search_times[0]

    def requeue(self, connection: Executor, in_flight: Sequence[FenceToken]) -> list[int]:
        """Requeue the jobs that the worker owns but doesn't have in flight. Return their IDs."""
        orphans = find_orphaned_claims(
            connection, worker_id=self.worker_id, fence_tokens=in_flight, limit=_MAX_ORPHANS
        )
        if orphans:
            ended = end_attempts(
                connection,
                [_requeue(id=attempt.id, fence_token=attempt.fence_token) for attempt in orphans],
                worker_id=self.worker_id,
                backoff_base=self.settings.backoff_base,
                backoff_cap=self.settings.backoff_cap,
            )
            message = "orphaned claims released, their response was lost: count=%s worker=%s"
            logger.warning(message, len(ended), self.worker_id)
        return [attempt.id for attempt in orphans]
