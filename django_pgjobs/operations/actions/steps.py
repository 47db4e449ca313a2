"""Operations on the steps of a job: send it a message, or redrive it from a step."""

from __future__ import annotations

from typing import Any, Final

from django.db import transaction

from ...conf import get_connection
from ...exceptions import EnqueueError, OperationError
from ...handler.steps.values import name_problem
from ...producer.handles.messages import EncodedMessage, MessageKey, encode_message, write_message
from ...shards import ask_for, on_shard_of
from ...store.execute import JobId
from ...store.operations.administer import find_chosen_jobs
from ...store.steps.messages import find_dead_recipient, find_recipient
from ...store.steps.step_rows import rewind_steps
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import may_access_tenant
from .reasons import check_reason
from .redrives import REDRIVE_JOB, Redrive, redrive
from .selection import validate_job_ids

MESSAGE_JOB: Final = "django_pgjobs.message_job"


def send_message(
    actor: Actor,
    job_id: int,
    name: str,
    value: Any = None,
    *,
    key: MessageKey = None,
    reason: str = "",
) -> bool:
    """Send a message to a job. The audit log gets its name, but not its value.

    Returns:
        False if the job is completed, cancelled or unknown, already has a message with this name
        and key, or its wait for it has timed out. A dead job gets the message after a redrive.

    Raises:
        PermissionRequired: the actor may not send messages.
        OperationError: the id, the name, the value, the key or the reason is invalid, or the job
            has too many unread messages.
    """
    require(actor, MESSAGE_JOB)
    check_reason(reason)
    (checked_id,) = validate_job_ids([job_id])
    try:
        message = encode_message(name, value, key)
        return bool(ask_for(checked_id, lambda: _send(actor, checked_id, message, reason)))
    except EnqueueError as error:
        raise OperationError(str(error)) from None


def _send(actor: Actor, job_id: JobId, message: EncodedMessage, reason: str) -> bool | None:
    with transaction.atomic(using=get_connection().alias):
        connection = get_connection()
        job = find_recipient(connection, job_id) or find_dead_recipient(connection, job_id)
        if job is None or not may_access_tenant(actor, job.tenant_id):
            return None
        if is_accepted := write_message(job_id, message, even_if_dead=True):
            record(
                actor,
                "send message",
                message.name,
                ids=[job_id],
                tenants=[job.tenant_id],
                reason=reason,
            )
    return is_accepted


def redrive_from_step(actor: Actor, job_id: int, step: str, *, reason: str = "") -> Redrive:
    """Redrive a dead or cancelled job, and run a step and all later ones again.

    Their effects are not undone. Waits among them start over. Only unread messages are kept.
    A checkpoint is cleared if it was first saved after that step.

    Raises:
        PermissionRequired: the actor may not redrive jobs.
        OperationError: the job has no such step, or the id or the reason is invalid.
    """
    require(actor, REDRIVE_JOB)
    (checked_id,) = validate_job_ids([job_id])
    if problem := name_problem(step):
        raise OperationError(problem)
    with on_shard_of(checked_id), transaction.atomic(using=get_connection().alias):
        result = redrive(actor, [checked_id], reason=reason)
        if result.redriven:
            if not (names := rewind_steps(get_connection(), checked_id, step)):
                raise OperationError(f"Job #{checked_id} has no step {step!r}.")
            record(
                actor,
                "redrive from step",
                step,
                ids=[checked_id],
                tenants=find_chosen_jobs(get_connection(), [checked_id], tenants=None).tenants,
                reason=reason,
                details={"steps": len(names)},
            )
    return result
