"""A production job queue for Django on the PostgreSQL it already has."""

from __future__ import annotations

from .definitions.attempts.chunks import ChunkedJob
from .definitions.attempts.context import JobContext
from .definitions.gates.breakers import Breaker, RetryBudget
from .definitions.gates.limits import Limit
from .definitions.retries import Backoff
from .definitions.tenants import tenant_number
from .outcomes import Cancel, Retry, Snooze
from .producer.enqueued import Batch, EnqueuedJob, aget_job, get_job
from .producer.jobs import Job, enqueue, enqueue_batch, enqueue_many, job, schedule

__all__ = [
    "Backoff",
    "Batch",
    "Breaker",
    "Cancel",
    "ChunkedJob",
    "EnqueuedJob",
    "Job",
    "JobContext",
    "Limit",
    "Retry",
    "RetryBudget",
    "Snooze",
    "aget_job",
    "enqueue",
    "enqueue_batch",
    "enqueue_many",
    "get_job",
    "job",
    "schedule",
    "tenant_number",
]

__version__ = "0.1.0"
