"""Cancel a batch as a whole: its unfinished members, and those that are added later.

A batch has a row that is marked when it is cancelled. Its members are then cancelled in *parts*,
with one statement for each.
"""

from __future__ import annotations

from collections.abc import Iterable

from django.db import transaction

from ...conf import get_connection
from ...definitions.registry import registry
from ...exceptions import OperationError
from ...handler.context import running_job
from ...models import ActiveJob
from ...schema.gate_names import BATCH as BATCH_GATE
from ...shards import on_shard_of
from ...store.execute import JobId
from ...store.gates.cancelled_batches import (
    Member,
    clear_batch_cancellations,
    find_cancelled_members,
    list_unfinished_members,
    mark_batch_cancelled,
)
from ...store.gates.unblocking import record_changes
from ...store.operations.redrives import RedrivenJob
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import tenant_scope
from .cancellations import CANCEL_JOB, Cancellation, cancel, cancel_with_children
from .reasons import as_reason
from .selection import BATCH


def cancel_batch(
    actor: Actor,
    batch_id: int,
    *,
    reason: str = "",
    children: bool = False,
    skip_hooks: bool = False,
) -> Cancellation:
    """Cancel a batch for the actor's tenants. Nothing changes if they have no unfinished member.

    The members are cancelled in parts, each committed separately unless the caller has opened a
    transaction. The batch is marked first, so none of them starts even if this is interrupted.

    Raises:
        PermissionRequired: the actor may not cancel jobs.
        OperationError: the reason is invalid, or the caller is an atomic member of the batch.
    """
    cancel_part = cancel_with_children if children else cancel
    parts: list[Cancellation] = []
    ids = begin_cancellation(actor, batch_id, reason=reason)
    while ids:
        parts.append(cancel_part(actor, ids, reason=reason, skip_hooks=skip_hooks))
        # ``BATCH`` is the size of a full part. A shorter one is the last.
        if len(ids) != BATCH:
            break
        ids = _next_members(actor, batch_id, after_id=ids[-1])
    return Cancellation.sum(parts)


def begin_cancellation(actor: Actor, batch_id: int, *, reason: str) -> list[JobId]:
    """Mark a batch as cancelled, and return up to ``BATCH`` members for the caller to cancel.

    Raises as ``cancel_batch`` does.
    """
    require(actor, CANCEL_JOB)
    reason = as_reason(reason)
    tenants = tenant_scope(actor)
    with on_shard_of(batch_id), transaction.atomic(using=get_connection().alias):
        _refuse_atomic_member(batch_id)
        if not mark_batch_cancelled(get_connection(), batch_id, tenants=tenants):
            return []
        # Have the maintenance process check the batch's gate. If the last member ends right now,
        # our lock on the batch's row keeps its worker from unblocking the batch's callbacks.
        record_changes(get_connection(), [f"{BATCH_GATE}{batch_id}"])
        record(actor, "cancel batch", str(batch_id), tenants=tenants, reason=reason)
    return _next_members(actor, batch_id, after_id=0)


def _refuse_atomic_member(batch_id: int) -> None:
    """Raise OperationError if the caller is the handler of an atomic job in this batch.

    Cancelling the batch would cancel that job. That rolls back its transaction, and with it the
    cancellation itself.
    """
    caller = running_job()
    if caller is None or caller.batch != batch_id:
        return
    definition = registry.find(caller.name)
    # In a commit hook, the job has already finished.
    if definition and definition.atomic and ActiveJob.objects.filter(pk=caller.id).exists():
        raise OperationError(
            f"Job {caller.id} is atomic, so cancelling its own batch would roll back the job and "
            "the cancellation. Use transaction.on_commit(batch.cancel) instead."
        )


def _next_members(actor: Actor, batch_id: int, *, after_id: int) -> list[JobId]:
    with on_shard_of(batch_id):
        return list_unfinished_members(
            get_connection(), batch_id, tenants=tenant_scope(actor), after_id=after_id, limit=BATCH
        )


def resume_batches(redriven: Iterable[RedrivenJob]) -> None:
    """Undo the cancellation of these jobs' batches, in the transaction that redrives them."""
    members = [Member(job.id, job.batch_id, job.tenant_id) for job in redriven if job.batch_id]
    if cancelled := find_cancelled_members(get_connection(), members):
        clear_batch_cancellations(get_connection(), {member.batch_id for member in cancelled})
