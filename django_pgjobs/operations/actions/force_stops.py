"""Force stop a running job: cancel it now, without waiting for its handler or its worker.

A running job's row may be locked, often by its handler's own transaction. So a force stop tries
several times, and ends the handler's database sessions if the lock remains.

In the private functions, ``reason`` is what the operator gave, for the audit log, and ``text`` is
the message to store on the job.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from time import sleep
from typing import Any, Final

from django.db import DatabaseError, transaction

from ...conf import get_connection, get_settings
from ...exceptions import LeaseLost, OperationError
from ...handler.inspections import read_inspection
from ...models import ActiveJob
from ...producer.gates.unblocking import cancel_superseded
from ...producer.waking import wake_queues
from ...schema.gate_names import SUPERSEDED
from ...shards import on_shard
from ...states import JobStatus, Outcome
from ...store.connections.pgpool import is_pgpool
from ...store.execute import JobId
from ...store.finish.finishing import UnsuccessfulEnding, end_attempts
from ...store.gates.hooks import mark_skipped_hooks
from ...store.keys.unique_keys import find_next_runs
from ...store.monitoring.jobs import find_locker
from ...store.operations.administer import cancel_jobs
from ...store.operations.redrives import redrive_jobs
from ...store.run.hung_jobs import cancel_job_queries, end_sessions
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import filter_by_tenants, tenant_scope
from ..all_shards import shard_of_row
from .batches import resume_batches
from .cancellations import CANCEL_JOB, cancel_next_runs, send_cancelled
from .reasons import as_reason, format_attribution
from .redrives import REDRIVE_JOB, KeyLocked, key_lock_timeout
from .selection import validate_job_ids

#: How many times to try to lock the job's row, and the seconds between tries.
_TRIES: Final = 20
_RETRY_AFTER: Final = 0.1

#: After this many tries, the lock is probably held by the handler's own transaction.
_TRIES_BEFORE_ENDING_SESSIONS: Final = 3

#: Seconds that a handler gets to roll back after its query is cancelled, before its session ends.
_ROLLBACK_GRACE: Final = 0.25


def force_stop(
    actor: Actor,
    job_id: int,
    *,
    run_again: bool = False,
    reason: str = "",
    skip_hooks: bool = False,
) -> bool:
    """Cancel a running job immediately. Return False if it isn't running.

    The attempt is recorded as a lost lease, so that the worker interrupts its handler as far as
    it can, and the fencing check rejects its outcome.

    With ``run_again``, the same transaction redrives the job. Nothing else ever sees it cancelled,
    so its dependents keep waiting, and it keeps its position in its group.

    Raises:
        PermissionRequired: the actor may not cancel jobs, or redrive them.
        OperationError: the id or the reason is invalid, another session has locked the job, or it
            cannot run again.
    """
    require(actor, CANCEL_JOB)
    if run_again:
        require(actor, REDRIVE_JOB)
    validate_job_ids([job_id])
    reason = as_reason(reason)
    text = format_attribution("Force stopped", actor, reason)
    with on_shard(shard_of_row(ActiveJob, job_id)):
        job = find_running(actor, job_id)
        if job is None:
            return False
        end_its_sessions = partial(_end_sessions, get_connection(), job)
        for tries in range(1, _TRIES + 1):
            if run_again and _restart(actor, JobId(job_id), text, reason):
                return True
            if not run_again and _stop(actor, JobId(job_id), text, reason, skip_hooks=skip_hooks):
                transaction.on_commit(end_its_sessions, using=get_connection().alias)
                return True
            # The try failed. Give up if the job has finished or was superseded meanwhile.
            if not ActiveJob.objects.filter(pk=job_id).exclude(held_by=SUPERSEDED).exists():
                return False
            if tries == _TRIES_BEFORE_ENDING_SESSIONS:
                end_its_sessions()
            sleep(_RETRY_AFTER)
        locker = find_locker(get_connection(), job_id)
    holder = f"PostgreSQL process {locker.pid}" if locker else "another session"
    raise OperationError(
        f"Job #{job_id} was not stopped, because {holder} has locked its row. End that "
        "transaction and try again."
    )


def find_running(actor: Actor, job_id: int) -> ActiveJob | None:
    """Return a job if it is running and in the actor's tenant scope."""
    running = ActiveJob.objects.filter(pk=job_id, status=JobStatus.RUNNING)
    job: ActiveJob | None = (
        filter_by_tenants(running, tenant_scope(actor)).defer("payload", "meta").first()
    )
    return job


def _stop(actor: Actor, job_id: JobId, text: str, reason: str, *, skip_hooks: bool) -> bool:
    """Cancel the job and end its attempt, if it still has one. Return False if it is locked."""
    with transaction.atomic(using=get_connection().alias):
        if skip_hooks and not mark_skipped_hooks(get_connection(), [job_id]):
            return False
        cancelled = cancel_jobs(get_connection(), [job_id], reason=text)
        if not cancelled:
            return False
        cancel_next_runs(
            actor, find_next_runs(get_connection(), [job_id]), cancelled, text, reason
        )
        # A waiting job is now cancelled, but a running one has only been asked to stop.
        if job := find_running(actor=None, job_id=job_id):
            _end_attempt(job, text)
            cancel_superseded(get_connection(), [job_id])
        record(
            actor, "force stop job", ids=[job_id], tenants=[cancelled[0].tenant_id], reason=reason
        )
        send_cancelled([job_id])
    return True


def _restart(actor: Actor, job_id: JobId, text: str, reason: str) -> bool:
    """End the job's attempt and make it pending.

    Return False if the job or its key is locked, or the job has finished or was superseded.
    """
    with suppress(KeyLocked), key_lock_timeout():
        job = ActiveJob.objects.select_for_update(skip_locked=True).filter(pk=job_id).first()
        # If its attempt has ended meanwhile, it is already waiting to run again.
        if job and job.status == JobStatus.RUNNING:
            _end_attempt(job, text, runs_hook=False)
            redriven = redrive_jobs(get_connection(), [job_id])
            if not any(row.is_redriven for row in redriven):
                raise OperationError(
                    f"Job #{job_id} was not stopped, because it cannot run again: another job has "
                    "taken its key, or it has already committed its work."
                )
            resume_batches(redriven)
            for action in ("force stop job", "redrive jobs"):
                record(actor, action, ids=[job_id], tenants=[job.tenant_id], reason=reason)
            wake_queues(get_connection(), {job.queue_name: 1})
            # Do this before the commit. Afterward, it could end the sessions of the next attempt.
            _end_sessions(get_connection(), job)
        return job is not None and job.held_by != SUPERSEDED
    return False


def _end_attempt(job: Any, text: str, *, runs_hook: bool = True) -> None:
    """Record the running attempt as cancelled, on behalf of the worker that has claimed it.

    ``runs_hook`` says whether to enqueue the job's ``on_failure`` job.
    """
    inspection = read_inspection(job)
    settings = get_settings()
    ending = UnsuccessfulEnding(
        id=job.pk,
        fence_token=job.fence_token,
        outcome=Outcome.CANCELLED,
        # This error class identifies a force stop. See the statement find_force_stopped.
        error_class=f"{LeaseLost.__module__}.{LeaseLost.__qualname__}",
        error_message=text,
        traceback=inspection.stack if inspection else None,
        runs_hook=runs_hook,
    )
    end_attempts(
        get_connection(),
        [ending],
        worker_id=job.locked_by,
        backoff_base=settings.backoff_base,
        backoff_cap=settings.backoff_cap,
    )


def _end_sessions(database: Any, job: Any) -> None:
    """End the handler's database sessions to free its locks, in case its worker can't.

    Errors are ignored, because this database role may not be allowed to end them.
    """
    with (
        suppress(DatabaseError),
        transaction.atomic(using=database.alias),
        database.wrap_database_errors,
    ):
        sessions = cancel_job_queries(database, job.pk, since=job.locked_at)
        if any(session.is_cancelled and session.is_in_transaction for session in sessions):
            sleep(_ROLLBACK_GRACE)
        pids = [session.pid for session in sessions if session.is_in_transaction]
        if pids and not is_pgpool(database.connection):
            end_sessions(database, job.pk, pids)
