"""The operator actions of the admin and the commands, as functions.

Each function takes the acting ``user`` as an optional keyword. That user needs the same permission
as in the admin, or ``PermissionRequired`` is raised. If they are limited to some tenants, other
tenants' jobs are treated as if they didn't exist. Without a user, everything is allowed. Invalid
input raises ``OperationError``.
Every change is recorded in the audit log, with its ``reason``, and joins the caller's transaction
if one is open. ``jobs`` is an id, handle, task result or model instance, or an iterable of them.
"""

from __future__ import annotations

from ..administration.access.actors import Actor
from ..administration.bulk import Pace, Preview
from ..administration.filters import UnfinishedFilter, UnsuccessfulFilter
from ..administration.operations import Cancellation, Purge, Redrive
from ..administration.operations.erasure import Erasure, Person
from ..administration.operations.moves import JobMove
from ..administration.operations.priorities import Prioritization
from ..administration.operations.rescheduling import Rescheduling
from ..administration.operations.tenant_moves import Moved, TenantMove
from ..administration.operations.tenant_offboarding import Offboarding
from ..definitions.attempts.inspections import Inspection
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
