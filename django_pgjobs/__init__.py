"""A production job queue for Django on the PostgreSQL it already has."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

# First, because the other modules must find its placeholders.
from .utils import deferred  # noqa: F401

# isort: split

from .definitions.definition import JobDefinition
from .definitions.gates.breakers import Breaker, RetryBudget
from .definitions.gates.exhaustion import LimitExhausted
from .definitions.gates.limits import Limit
from .definitions.process_hooks import on_process_start
from .definitions.retries import Backoff
from .definitions.schedules.declaration import ScheduleOptions
from .handler.chunks import ChunkedJob
from .handler.context import JobContext, keep_partial_work
from .handler.log_filter import JobLogFilter
from .outcomes import Cancel, Retry, Snooze
from .parsing.tenants import tenant_number
from .producer.decorator import job, schedule
from .producer.jobs import Job, JobRequest, PreparedJob, enqueue, enqueue_batch, enqueue_many
from .producer.options import EnqueueOptions
from .states import JobStatus
from .utils.stored_paths import register_stored_paths

if TYPE_CHECKING:
    from .cron.previews import UpcomingSlot
    from .cron.previews import preview as preview_schedule
    from .definitions.schedules.slots import ScheduledSlot
    from .handler.progress import JobProgress
    from .handler.steps.waits import Message
    from .producer.handles.enqueued import (
        Batch,
        EnqueuedJob,
        aget_job,
        aget_jobs,
        get_job,
        get_jobs,
    )
    from .producer.handles.output import JobOutput
    from .producer.handles.step_states import StepState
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

__version__ = "0.16.0"

#: Where the names that only type checkers import above are found on first use.
_DEFERRED_NAMES: Final = {
    "UpcomingSlot": "cron.previews.UpcomingSlot",
    "preview_schedule": "cron.previews.preview",
    "ScheduledSlot": "definitions.schedules.slots.ScheduledSlot",
    "JobProgress": "handler.progress.JobProgress",
    "Message": "handler.steps.waits.Message",
    "Batch": "producer.handles.enqueued.Batch",
    "EnqueuedJob": "producer.handles.enqueued.EnqueuedJob",
    "aget_job": "producer.handles.enqueued.aget_job",
    "aget_jobs": "producer.handles.enqueued.aget_jobs",
    "get_job": "producer.handles.enqueued.get_job",
    "get_jobs": "producer.handles.enqueued.get_jobs",
    "JobOutput": "producer.handles.output.JobOutput",
    "StepState": "producer.handles.step_states.StepState",
    "BatchProgress": "store.gates.dependencies.BatchProgress",
    "EndedParent": "store.gates.dependencies.EndedParent",
}

# Hidden from type checkers, which would accept any name.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> Any:
        if name not in _DEFERRED_NAMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        module, _, attribute = _DEFERRED_NAMES[name].rpartition(".")
        value = getattr(import_module(f".{module}", __name__), attribute)
        globals()[name] = value
        return value

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


register_stored_paths()
