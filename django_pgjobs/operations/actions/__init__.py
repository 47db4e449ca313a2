"""Operations on jobs, queues and circuit breakers: cancel, redrive, purge, pause and so on.

Admin pages and commands change jobs only through these functions, each of which checks the actor's
permission first. For a user who is limited to some tenants, other tenants' jobs don't exist.
"""

from __future__ import annotations

from .breakers import MANAGE_BREAKER, close_breaker, open_breaker
from .cancellations import CANCEL_JOB, Cancellation, cancel, cancel_matching, iter_cancellations
from .force_stops import force_stop
from .purges import PURGE_JOB, Purge, iter_purges, purge
from .queues import PAUSE_QUEUE, pause, pause_job, resume, resume_job
from .redrives import (
    REDRIVE_JOB,
    KeyLocked,
    Redrive,
    iter_redrives,
    key_lock_timeout,
    redrive,
    redrive_matching,
)
from .selection import BATCH, count_matching, retry_locked, validate_job_ids

__all__ = [
    "BATCH",
    "CANCEL_JOB",
    "MANAGE_BREAKER",
    "PAUSE_QUEUE",
    "PURGE_JOB",
    "REDRIVE_JOB",
    "Cancellation",
    "KeyLocked",
    "Purge",
    "Redrive",
    "cancel",
    "cancel_matching",
    "close_breaker",
    "count_matching",
    "force_stop",
    "iter_cancellations",
    "iter_purges",
    "iter_redrives",
    "key_lock_timeout",
    "open_breaker",
    "pause",
    "pause_job",
    "purge",
    "redrive",
    "redrive_matching",
    "resume",
    "resume_job",
    "retry_locked",
    "validate_job_ids",
]
