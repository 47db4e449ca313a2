"""What the methods of a handle share when they read a job or wait for it."""

from __future__ import annotations

import time
from collections.abc import Callable
from math import inf
from typing import TypeVar

from django.db import connections
from django.db.transaction import TransactionManagementError

from ..exceptions import JobNotFound
from ..parsing import Duration, parse_duration
from ..shards import ask_for

T = TypeVar("T")


def read_job(job_id: int, find: Callable[[], T | None]) -> T:
    """Call ``find`` on the shard that has a job, or raise JobNotFound."""
    if (found := ask_for(job_id, find)) is None:
        raise JobNotFound(
            f"There is no job {job_id}. Either the transaction that enqueued it was rolled back "
            "or is still open, it finished longer ago than PGJOBS['HISTORY_RETENTION'], or "
            "row-level security hides it.",
            job_id=job_id,
        )
    return found


def check_may_wait(job_id: int, alias: str) -> None:
    """Raise TransactionManagementError if a wait for an unfinished job might never end."""
    if not connections[alias].get_autocommit():
        raise TransactionManagementError(
            f"Can't wait for job {job_id} inside a transaction: a job only starts once the "
            "transaction that enqueued it commits. Wait after the commit. In a test, call "
            "run_jobs() first."
        )


def deadline_after(timeout: Duration) -> float:
    """Return when a timeout, which may be infinite, ends on the monotonic clock."""
    return time.monotonic() + (inf if timeout == inf else parse_duration(timeout).total_seconds())
