"""A production job queue for Django on the PostgreSQL it already has."""

from __future__ import annotations

from .cron.previews import UpcomingSlot
from .cron.previews import preview as preview_schedule
from .definitions.definition import JobDefinition
from .definitions.gates.breakers import Breaker, RetryBudget
from .definitions.gates.exhaustion import LimitExhausted
from .definitions.gates.limits import Limit
from .definitions.process_hooks import on_process_start
from .definitions.retries import Backoff
from .definitions.schedules.declaration import ScheduleOptions
from .definitions.schedules.slots import ScheduledSlot
from .handler.chunks import ChunkedJob
from .handler.context import JobContext, keep_partial_work
from .handler.log_filter import JobLogFilter
from .handler.progress import JobProgress
from .handler.steps.waits import Message
from .outcomes import Cancel, Retry, Snooze
from .producer.decorator import job, schedule
from .producer.handles.enqueued import Batch, EnqueuedJob, aget_job, aget_jobs, get_job, get_jobs
from .producer.handles.output import JobOutput
from .producer.handles.step_states import StepState
from .producer.jobs import Job, JobRequest, PreparedJob, enqueue, enqueue_batch, enqueue_many
from .producer.options import EnqueueOptions
from .states import JobStatus
from .store.gates.dependencies import BatchProgress, EndedParent
from .utils.parsing.tenants import tenant_number
from .utils.stored_paths import register_stored_paths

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

register_stored_paths()
