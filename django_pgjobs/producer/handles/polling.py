"""What the methods of a handle share when they read a job or wait for it."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from functools import cache
from math import inf
from typing import TypeVar

from django.db import connections
from django.db.transaction import TransactionManagementError

from ...exceptions import JobNotFound
from ...handler.context import running_job
from ...parsing import Duration, parse_duration
from ...shards import ask_for

T = TypeVar("T")

logger = logging.getLogger("django_pgjobs")


def read_job(job_id: int, find: Callable[[], T | None]) -> T:
    """Call ``find`` on the shard that has a job, or raise JobNotFound."""
    if (result := ask_for(job_id, find)) is None:
        raise JobNotFound(
            f"There is no job {job_id}. Either the transaction that enqueued it was rolled back "
            "or is still open, it is past PGJOBS['HISTORY_RETENTION'] or a shorter retention, or "
            "row-level security hides it.",
            job_id=job_id,
        )
    return result


def check_may_wait(job_id: int, alias: str) -> None:
    """Raise TransactionManagementError if a wait for an unfinished job might never end."""
    if (running := running_job()) is not None:
        _warn_once_of_wait(running.name)
    if not connections[alias].get_autocommit():
        raise TransactionManagementError(
            f"Can't wait for job {job_id} inside a transaction: a job only starts once the "
            "transaction that enqueued it commits. Wait after the commit. In a test, call "
            "run_jobs() first."
        )


@cache
def _warn_once_of_wait(job_name: str) -> None:
    logger.warning(
        "%s keeps its worker slot while it waits for another job. If such jobs fill all slots, "
        "the jobs that they wait for can't start. Use context.wait_for_job(), which frees it.",
        job_name,
    )


def deadline_after(timeout: Duration) -> float:
    """Return when a timeout, which may be infinite, ends on the monotonic clock."""
    return time.monotonic() + (inf if timeout == inf else parse_duration(timeout).total_seconds())
