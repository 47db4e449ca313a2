"""Resume suspended jobs whose message has arrived, or whose job or batch has finished."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from datetime import timedelta
from math import inf
from typing import Any, Final

import psycopg

from ...store.enqueue import wake_workers
from ...store.steps.step_rows import ReviewedWait, resume_jobs, review_messages, review_waits
from ..service import Report

#: Batches of waits to check in one run. More waits take several runs, so the load is bounded.
_WAIT_BATCHES: Final = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Resumer:
    """Resumes the jobs that have a new message, in case its sender could not."""

    listen: bool = True
    interval: timedelta = timedelta(seconds=1)
    name: str = "resumer"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Check one batch of messages."""
        messages = review_messages(connection, limit=batch_size)
        report = _resume(connection, messages, listen=self.listen)
        return replace(report, is_full=len(messages) >= batch_size)


@dataclass(slots=True, kw_only=True)
class WaitSweeper:
    """Resumes the jobs that wait for a finished job or batch, in case their wake-up was lost."""

    listen: bool = True
    interval: timedelta = timedelta(seconds=30)
    name: str = "waits"
    _after: int = field(default=0, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Check the next waits of the sweep."""
        limit = _WAIT_BATCHES * batch_size
        waits = review_waits(connection, after=self._after, limit=limit)
        report = _resume(connection, waits, listen=self.listen)
        self._after = waits[-1].job_id if len(waits) >= limit else 0
        return replace(report, is_partial=bool(self._after))


def _resume(
    connection: psycopg.Connection[Any], reviews: list[ReviewedWait], *, listen: bool
) -> Report:
    """Resume the jobs whose wait is over, wake workers for them, and return the report."""
    ended_waits = [(review.job_id, review.name) for review in reviews if review.is_awaited]
    queues = Counter(resume_jobs(connection, ended_waits) if ended_waits else [])
    if listen:
        for queue, count in queues.items():
            wake_workers(connection, queue=queue, count=count)
    notes = {"resumed": queues.total()} if queues else None
    # Stay awake if a job was skipped because its row was locked. The end of that lock would not
    # wake the service.
    return Report(notes=notes, max_sleep=0 if queues.total() < len(ended_waits) else inf)
