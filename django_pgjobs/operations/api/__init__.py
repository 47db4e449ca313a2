"""The public functions and types of ``operations``.

The admin and the commands call ``actions`` directly. Nothing else changes a job for an operator.
"""

from __future__ import annotations

from ...handler.inspections import Inspection
from ..access.actors import Actor
from ..actions import Cancellation, Purge, Redrive
from ..actions.erasure import Erasure, Person
from ..actions.moves import JobMove
from ..actions.priorities import Prioritization
from ..actions.rescheduling import Rescheduling
from ..actions.tenant_moves import Moved, TenantMove
from ..actions.tenant_offboarding import Offboarding
from ..bulk import Pace, Preview
from ..filters import UnfinishedFilter, UnsuccessfulFilter
from .controls import (
    change_limit,
    close_breaker,
    delete_schedule,
    drain_worker,
    mute_error,
    open_breaker,
    pause,
    pause_job,
    pause_schedule,
    probe_breaker,
    put_schedule,
    recover_jobs,
    resume,
    resume_job,
    resume_schedule,
    resume_worker,
    run_schedule,
    set_target,
    unmute_error,
)
from .jobs import (
    cancel,
    cancel_matching,
    clone,
    count_matching,
    enqueue,
    erase,
    force_stop,
    inspect_job,
    move,
    move_matching,
    preview_bulk_action,
    prioritize,
    purge,
    redrive,
    redrive_from_step,
    redrive_matching,
    reschedule,
    send_message,
    start_bulk_action,
    stop_bulk_action,
)
from .tenants import change_tenant, erase_tenant, offboard_tenant, pause_tenant, resume_tenant

__all__ = [
    "Actor",
    "Cancellation",
    "Erasure",
    "Inspection",
    "JobMove",
    "Moved",
    "Offboarding",
    "Pace",
    "Person",
    "Preview",
    "Prioritization",
    "Purge",
    "Redrive",
    "Rescheduling",
    "TenantMove",
    "UnfinishedFilter",
    "UnsuccessfulFilter",
    "cancel",
    "cancel_matching",
    "change_limit",
    "change_tenant",
    "clone",
    "close_breaker",
    "count_matching",
    "delete_schedule",
    "drain_worker",
    "enqueue",
    "erase",
    "erase_tenant",
    "force_stop",
    "inspect_job",
    "move",
    "move_matching",
    "mute_error",
    "offboard_tenant",
    "open_breaker",
    "pause",
    "pause_job",
    "pause_schedule",
    "pause_tenant",
    "preview_bulk_action",
    "prioritize",
    "probe_breaker",
    "purge",
    "put_schedule",
    "recover_jobs",
    "redrive",
    "redrive_from_step",
    "redrive_matching",
    "reschedule",
    "resume",
    "resume_job",
    "resume_schedule",
    "resume_tenant",
    "resume_worker",
    "run_schedule",
    "send_message",
    "set_target",
    "start_bulk_action",
    "stop_bulk_action",
    "unmute_error",
]
