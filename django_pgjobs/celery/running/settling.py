"""Tell Celery about a task that has ended without its knowledge, or ``get()`` would hang.

This is the ``on_failure`` hook of every task. The database enqueues it when a task's job becomes
dead or cancelled, after a crash, a hard time limit, a lost lease or an operator's action. It
*settles* the task: it stores the final state in Celery's result backend, and tells the task's
chain, errbacks and chord, which would hang too. Normally Celery does that after calling the task.

A task's *outline* is a dict with its id, its name and its links to a chain or chord, without its
arguments. It is all that remains once the job has been erased or purged. If the task's message
can't be read, the outline lacks the links, so it has no key ``"chain"``.
"""

from __future__ import annotations

from typing import Any

from celery import signals, states
from celery.app.task import Context
from celery.exceptions import TaskRevokedError, WorkerLostError
from django.db import connections
from kombu.utils import json

from ...definitions.privacy.encryption import stored_arguments
from ...exceptions import EncryptionKeyMissing, JobTimeout, StorageUnavailable
from ...handler.context import JobContext, running_job
from ...handler.errors import class_path
from ...models import CompletedJob
from ...models.jobs import find_job
from ...operations.privacy.erased_tasks import task_outline
from ...schema.job_meta import OUTLINE
from ...shards import on_shard
from ...states import JobStatus
from ...store.celery.tasks import was_cancelled_by_erasure
from ...store.execute import JobId
from .. import internals
from ..loading import uses_transport
from ..messages import find_task_id
from ..results import fail_remaining_steps
from .delivery import Delivery, report_undecodable


def settle_task(app: Any, context: JobContext) -> None:
    """Report the end of the job whose hook is running."""
    job = _find_ended(context)
    if job is None:
        return
    # After an erasure of personal data, work from the outline, which has no arguments. An erasure
    # may first cancel the job, and only later replace its message with an outline in the meta.
    is_erased = OUTLINE in (job.meta or ())
    must_hide_arguments = is_erased or was_cancelled_by_erasure(
        connections[context.database], JobId(job.pk)
    )
    outline = task_outline(job, allows_custom_serializers=True) if must_hide_arguments else None
    task_id = outline["id"] if outline else find_task_id(job.meta)
    if task_id is None:
        return
    task = app.tasks.get(job.job_name)
    backend = (task or app).backend
    if internals.has_succeeded(backend, task_id):
        # Its worker was lost, or its job cancelled, just after it had returned.
        return
    if outline and (is_erased or "chain" in outline):
        # Use the outline even if the message remains: result_extended would store its arguments.
        # The exception is a message that remains but couldn't be read, which is handled below.
        _revoke(backend, outline, "erased")
    elif task is None and job.status == JobStatus.CANCELLED:
        # This app lacks the task, so it can't build the Request that _report() needs.
        _revoke(backend, task_outline(job, allows_custom_serializers=True), "revoked")
    else:
        _report(app, backend, context, job, task_id)


def settle_purged(app: Any, encoded: str) -> None:
    """Report the end of a task of which only an outline is left."""
    if outline := json.loads(encoded):
        backend = app.tasks.get(outline["task"], app).backend
        if not internals.has_succeeded(backend, outline["id"]):
            _revoke(backend, outline, "purged")


def _revoke(backend: Any, outline: Any, reason: str) -> None:
    """Store a task as revoked, from its outline alone."""
    request = Context({**outline, "args": (), "kwargs": {}})
    # Unlike mark_as_revoked(), this also ends the rest of a chain, which a chord may wait for.
    error = TaskRevokedError(reason)
    backend.mark_as_failure(request.id, error, request=request, state=states.REVOKED)


def _report(app: Any, backend: Any, context: JobContext, job: CompletedJob, task_id: str) -> None:
    """Report a dead or cancelled job to Celery, through a Request built from its message."""
    arguments: dict[str, Any] = {}
    try:
        arguments = stored_arguments(job)
        # A Delivery decodes the message into ``delivery.request``. It runs nothing here.
        delivery = Delivery(app.tasks[job.job_name], context, job.queue_name, **arguments)
    except (EncryptionKeyMissing, StorageUnavailable):
        raise
    except Exception as error:
        if job.status == JobStatus.CANCELLED:
            backend.mark_as_revoked(task_id, "revoked")
        else:
            report_undecodable(backend, task_id, arguments, error)
        return
    if job.status == JobStatus.CANCELLED:
        internals.announce_revoked(delivery.request, was_running=job.locked_at is not None)
    else:
        _report_death(delivery, job)


def _find_ended(context: JobContext) -> CompletedJob | None:
    """Return the job that this hook runs for, or None if it was redriven or deleted since."""
    try:
        (parent,) = context.parents
    except LookupError:
        return None
    with on_shard(context.database):
        job = find_job(parent.id)
    return job if isinstance(job, CompletedJob) and job.status != JobStatus.COMPLETED else None


def _report_death(delivery: Delivery, job: CompletedJob) -> None:
    """Report a dead job as Celery's worker would: as a hard timeout, or else as a lost worker."""
    request = delivery.request
    if job.error_class == class_path(JobTimeout()):
        limit = request.time_limits[0] or request.task.time_limit
        # Celery's parameters are soft and timeout.
        request.on_timeout(False, limit or request.app.conf.task_time_limit)
        return
    internals.announce_lost(request, job.error_message or "")
    if delivery.is_requeued:
        # Celery counts on another delivery, but the job has used up its attempts.
        internals.mark_as_failure(request, WorkerLostError(job.error_message))


def _end_chain_of_revoked(
    sender: Any, request: Any, terminated: bool, expired: bool, **_: Any
) -> None:
    """End the chain of a revoked task and call its errbacks. Celery only tells its chord."""
    if not (request.chain or request.errbacks):
        return
    # Celery sends this signal for every app, including those that have nothing to do with us.
    if not (running_job() or uses_transport(sender.app)):
        return
    if expired:
        reason = "expired"
    elif terminated:
        reason = "terminated"
    else:
        reason = "revoked"
    error = TaskRevokedError(reason)
    # Leave out the chord, which Celery has told already.
    rest = Context(vars(request), chord=None)
    sender.backend.mark_as_failure(
        request.id, error, request=rest, store_result=False, state=states.REVOKED
    )
    fail_remaining_steps(sender.backend, request.chain, error, states.REVOKED)


# Both workers send it, whether the task was cancelled, force stopped, revoked or had expired.
signals.task_revoked.connect(_end_chain_of_revoked)
