"""Burst mode: how ``--until-empty`` exits, and what it does about the jobs that limits block."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Iterable
from datetime import timedelta
from typing import Final

from ..store.claim import LimitedJobs
from .pools.pool import PoolGroup
from .pools.processes import ProcessPool
from .shutdown import ExitReason

logger = logging.getLogger("django_pgjobs.worker")

#: The longest wait for a rate limit: one minute, and a second of slack.
_LONGEST_WAIT: Final = timedelta(seconds=61)


def judge_burst(pools: PoolGroup, *, dead_jobs: int) -> ExitReason:
    """Return the exit reason of a worker that has run out of jobs, or was asked to stop."""
    # A job without a process is requeued with a delay, so the queue only looks empty.
    if any(isinstance(pool, ProcessPool) and pool.has_lacked_process for pool in pools):
        logger.error("Some jobs were requeued, because no child process could be started.")
        return ExitReason.FAILED
    return ExitReason.JOBS_DIED if dead_jobs else ExitReason.ASKED


def seconds_until_room(limited: Iterable[LimitedJobs]) -> float | None:
    """Return the seconds until a rate limit admits one of these jobs, or None if over a minute."""
    waits = [limit.opens_in for limit in limited if limit.opens_in is not None]
    soonest = min(waits, default=timedelta.max)
    return soonest.total_seconds() if soonest <= _LONGEST_WAIT else None


def report_left_behind(limited: list[LimitedJobs]) -> None:
    """Warn of the jobs that have to wait for the next run, if there are any."""
    counts = Counter[str]()
    for limit in limited:
        counts[limit.name] += limit.jobs
    if not counts:
        return
    message = "jobs are left behind limits, until the next run: jobs=%s (%s)"
    names = ", ".join(f"{name}: {jobs}" for name, jobs in counts.items())
    logger.warning(message, counts.total(), names)
