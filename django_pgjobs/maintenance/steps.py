"""Resume suspended jobs whose message has arrived, or whose job or batch has finished."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Final

import psycopg

from ..store.enqueue import wake_workers
from ..store.steps import resume_jobs, review_messages, review_waits
from .service import Report

#: Batches of waits to check in one run. More waits take several runs, so the load is bounded.
_WAIT_BATCHES: Final = 5


@dataclass(slots=True, kw_only=True)
class Resumer:
    """Makes suspended jobs pending, and with ``listen``, wakes idle workers for them.

    It reads only new messages and the waits for other jobs. Jobs that sleep or wait for a message
    cost nothing.
    """

    listen: bool = True
    interval: timedelta = timedelta(seconds=1)
    name: str = "resumer"
    _after: int = field(default=0, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Check one batch of messages, and the next waits of the sweep."""
        messages = review_messages(connection, limit=batch_size)
        limit = _WAIT_BATCHES * batch_size
        waits = review_waits(connection, after=self._after, limit=limit)
        self._after = waits[-1].job_id if len(waits) >= limit else 0
        over = [(one.job_id, one.name) for one in messages + waits if one.is_awaited]
        queues = Counter(resume_jobs(connection, over) if over else [])
        if self.listen:
            for queue, count in queues.items():
                wake_workers(connection, queue=queue, count=count)
        return Report(
            notes={"resumed": queues.total()} if queues else None,
            is_full=len(messages) >= batch_size,
        )
