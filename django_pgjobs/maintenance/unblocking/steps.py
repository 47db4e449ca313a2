"""Resume suspended jobs whose message has arrived, or whose job or batch has finished."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Final

import psycopg

from ...store.enqueue import wake_workers
from ...store.steps import Review, resume_jobs, review_messages, review_waits
from ..service import Report

#: Batches of waits to check in one run. More waits take several runs, so the load is bounded.
_WAIT_BATCHES: Final = 5

#: Runs between two sweeps of the waits.
_SWEEP_EVERY: Final = 30


@dataclass(slots=True, kw_only=True)
class Resumer:
    """Makes suspended jobs pending, and with ``listen``, wakes idle workers for them.

    A sender, or the end of a job, normally does that. This is the safety net: it reads new
    messages, and now and then sweeps the waits for other jobs.
    """

    listen: bool = True
    interval: timedelta = timedelta(seconds=1)
    name: str = "resumer"
    _after: int = field(default=0, init=False)
    _sweep_in: int = field(default=0, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Check one batch of messages, and the next waits of the sweep."""
        messages = review_messages(connection, limit=batch_size)
        waits = self._sweep(connection, limit=_WAIT_BATCHES * batch_size)
        over = [(one.job_id, one.name) for one in messages + waits if one.is_awaited]
        queues = Counter(resume_jobs(connection, over) if over else [])
        if self.listen:
            for queue, count in queues.items():
                wake_workers(connection, queue=queue, count=count)
        return Report(
            notes={"resumed": queues.total()} if queues else None,
            is_full=len(messages) >= batch_size,
        )

    def _sweep(self, connection: psycopg.Connection[Any], *, limit: int) -> list[Review]:
        self._sweep_in -= 1
        if self._sweep_in > 0:
            return []
        waits = review_waits(connection, after=self._after, limit=limit)
        self._after = waits[-1].job_id if len(waits) >= limit else 0
        self._sweep_in = 0 if self._after else _SWEEP_EVERY
        return waits
