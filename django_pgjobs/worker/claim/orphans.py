"""Orphaned claims: requeue jobs whose claim was committed but never reached the worker.

This happens when the connection breaks between the commit and the response, or during admission.
Nothing runs these jobs, and letting their leases expire would cost each an attempt. So after an
error, the worker searches for attempts that it owns but does not have in flight. It searches
again once every statement sent before the error must have finished.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import timedelta
from time import monotonic
from typing import Final

from ...states import Outcome
from ...store.claim import find_orphaned_claims
from ...store.execute import Executor, FenceToken, WorkerId
from ...store.finish import Ending, end_attempts

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds after which a statement sent before an error can no longer reach the server. Longer than
#: the sessions' tcp_user_timeout.
_ARRIVED_AFTER: Final = 30.0

_BATCH_SIZE: Final = 1_000


@dataclass(slots=True, kw_only=True)
class OrphanedClaims:
    """Finds and requeues one worker's orphaned claims. For the claimer's thread."""

    worker_id: WorkerId
    backoff_base: timedelta
    backoff_cap: timedelta
    statement_timeout: timedelta
    _search_at: list[float] = field(default_factory=list)

    @property
    def is_due(self) -> bool:
        """True when it is time to search."""
        return bool(self._search_at) and monotonic() >= self._search_at[0]

    def note_error(self) -> None:
        """Note that a statement failed, and may have claimed jobs anyway."""
        now = monotonic()
        self._search_at = [now, now + _ARRIVED_AFTER + self.statement_timeout.total_seconds()]

    def release(self, connection: Executor, in_flight: Iterable[FenceToken]) -> list[int]:
        """Requeue the worker's jobs that are not ``in_flight``, and return their IDs.

        The attempts are not counted. If this raises a database error, the search stays due.
        """
        lost = find_orphaned_claims(
            connection, worker_id=self.worker_id, fence_tokens=list(in_flight), limit=_BATCH_SIZE
        )
        if lost:
            ended = end_attempts(
                connection,
                [
                    Ending(
                        id=attempt.id,
                        fence_token=attempt.fence_token,
                        outcome=Outcome.RELEASED,
                        delay=timedelta(0),
                        # After a failover, this may be an attempt whose outcome was lost.
                        has_started=None,
                    )
                    for attempt in lost
                ],
                worker_id=self.worker_id,
                backoff_base=self.backoff_base,
                backoff_cap=self.backoff_cap,
            )
            logger.warning(
                "orphaned claims released, their response was lost: count=%s worker=%s",
                len(ended),
                self.worker_id,
            )
        if len(lost) < _BATCH_SIZE:
            del self._search_at[:1]
        return [attempt.id for attempt in lost]
