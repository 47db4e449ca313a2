"""A production job queue for Django on the PostgreSQL it already has."""

from __future__ import annotations

from .definitions.attempts.chunks import ChunkedJob
from .definitions.attempts.context import JobContext, keep_partial_work
from .definitions.attempts.log_filter import JobLogFilter
from .definitions.attempts.progress import JobProgress
from .definitions.definition import JobDefinition
from .definitions.gates.breakers import Breaker, RetryBudget
from .definitions.gates.exhaustion import LimitExhausted
from .definitions.gates.limits import Limit
from .definitions.process_hooks import on_process_start
from .definitions.retries import Backoff
from .definitions.schedules.declaration import ScheduleOptions
from .definitions.schedules.previews import UpcomingSlot
from .definitions.schedules.previews import preview as preview_schedule
from .definitions.schedules.slots import ScheduledSlot
from .definitions.steps.waits import Message
from .outcomes import Cancel, Retry, Snooze
from .parsing.tenants import tenant_number
from .producer.decorator import job, schedule
from .producer.handles.enqueued import Batch, EnqueuedJob, aget_job, aget_jobs, get_job, get_jobs
from .producer.handles.output import JobOutput
from .producer.handles.step_states import StepState
from .producer.jobs import Job, JobRequest, PreparedJob, enqueue, enqueue_batch, enqueue_many
from .producer.options import EnqueueOptions
from .states import JobStatus
from .store.gates.dependencies import BatchProgress, EndedParent

__all__ = [
    "Backoff",
    "Batch",
    "BatchProgress",
    "Breaker",
    "Cancel",
    "ChunkedJob",
    "EndedParent",
    "EnqueueOptions",
    "EnqueuedJob",
    "Job",
    "JobContext",
    "JobDefinition",
    "JobOutput",
    "JobProgress",
    "JobRequest",
    "JobStatus",
    "Limit",
    "LimitExhausted",
    "Message",
    "PreparedJob",
    "Retry",
    "RetryBudget",
    "ScheduleOptions",
    "ScheduledSlot",
    "Snooze",
    "StepState",
    "UpcomingSlot",
    "aget_job",
    "enqueue",
    "enqueue_batch",
    "enqueue_many",
    "get_job",
    "job",
    "aget_jobs",
    "get_jobs",
    "on_process_start",
    "JobLogFilter",
    "keep_partial_work",
    "preview_schedule",
    "schedule",
    "tenant_number",
]

__version__ = "0.15.0"
