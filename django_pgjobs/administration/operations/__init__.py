"""Operations on jobs, queues and breakers: cancel, redrive, purge, pause, each with a permission.

The only way for screens and commands to change a job: check the permission, then act. An ``actor``
is a user of Django; None stands for code that already runs with the project's own rights, such as
a management command. A user who is limited to some tenants finds no jobs of others.
"""

from __future__ import annotations

from .breakers import MANAGE_BREAKER, close_breaker, open_breaker
from .cancellations import CANCEL_JOB, Cancellation, cancel, cancel_matching, iter_cancellations
from .purges import PURGE_JOB, Purge, iter_purges, purge
from .queues import PAUSE_QUEUE, pause, resume
from .redrives import (
    REDRIVE_JOB,
    KeyLocked,
    Redrive,
    iter_redrives,
    keys_unlocked,
    redrive,
    redrive_matching,
)
from .selection import BATCH, count_matching, retry_locked, wanted_ids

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
    "iter_cancellations",
    "iter_purges",
    "iter_redrives",
    "keys_unlocked",
    "open_breaker",
    "pause",
    "purge",
    "redrive",
    "redrive_matching",
    "resume",
    "retry_locked",
    "wanted_ids",
]
