"""Orphaned claims: release jobs whose claim was committed, but whose response was lost.

The connection broke between the commit and the response, or while the worker asked whether the
jobs may begin (admission.py). Nobody runs them, and once their lease had expired that would cost
an attempt. So after an error the worker searches for attempts of its own that it does not have in
hand, and once more when every statement from before the error must have ended.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import timedelta
from time import monotonic
from typing import Any, Final

import psycopg

from ...states import Outcome
from ...store.claim import find_orphaned_claims
from ...store.execute import FenceToken, WorkerId
from ...store.finish import Ending, end_attempts

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds after which no statement from before an error can still reach the server: longer than
#: the tcp_user_timeout of sessions.
_ARRIVED_AFTER: Final = 30.0

_AT_MOST: Final = 1_000


@dataclass(slots=True, kw_only=True)
class OrphanedClaims:
    """Finds and releases orphaned claims of one worker. For the claimer's thread.

    Args:
        worker_id: of the worker.
        backoff_base: see sql/finish/end_attempts.sql.
        backoff_cap: see there.
        statement_timeout: when the server gives up a statement.
    """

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
        """Note that a statement failed, which may have claimed jobs nevertheless."""
        now = monotonic()
        self._search_at = [now, now + _ARRIVED_AFTER + self.statement_timeout.total_seconds()]

    def release(
        self, connection: psycopg.Connection[Any], in_flight: Iterable[FenceToken]
    ) -> list[int]:
        """Release every attempt that is not in hand, uncounted; return the jobs.

        Args:
            connection: of the thread that claims.
            in_flight: tokens of all attempts whose outcome is not written.

        Raises:
            psycopg.Error: the search failed, and is still due.
        """
        lost = find_orphaned_claims(
            connection, worker_id=self.worker_id, fence_tokens=list(in_flight), limit=_AT_MOST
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
                        has_started=False,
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
        if len(lost) < _AT_MOST:
            del self._search_at[:1]
        return [attempt.id for attempt in lost]
