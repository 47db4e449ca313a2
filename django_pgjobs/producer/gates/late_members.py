"""Late members: jobs that join a batch after it was cancelled.

The enqueue writes such a job as usual, so the handler gets no error and a redrive can restore the
job, and then cancels it. In two cases the enqueue doesn't, and the worker that claims the job
cancels it at admission: the enqueue's transaction was open during the cancellation, or its
database role may not finish jobs.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from django.db import transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ... import signals
from ...states import JobStatus
from ...store.execute import Executor, JobId, open_transaction
from ...store.gates.cancelled_batches import Member
from ...store.operations.administer import cancel_jobs
from ..guards.privileges import may_unblock_jobs
from .unblocking import cancel_superseded


def cancel_added_members(connection: BaseDatabaseWrapper, members: Sequence[Member]) -> None:
    """Cancel late members in the transaction that has inserted them, if this role may."""
    if members and may_unblock_jobs(connection):
        ended = _cancel(connection, members)
        transaction.on_commit(partial(_send_cancelled, ended), using=connection.alias)


def cancel_claimed_members(connection: Executor, members: Sequence[Member]) -> None:
    """Cancel late members that admission has made pending again, unless they are locked."""
    with open_transaction(connection):
        ended = _cancel(connection, members)
    _send_cancelled(ended)


def _cancel(connection: Executor, members: Sequence[Member]) -> list[JobId]:
    ids = [member.id for member in members]
    reasons = [f"Cancelled with batch {member.batch_id}." for member in members]
    # A member that a replace has superseded is cancelled for that reason instead.
    superseded, _ = cancel_superseded(connection, ids)
    cancelled = superseded + cancel_jobs(connection, ids, reason=reasons)
    # A running job has only been asked to stop.
    return [job.id for job in cancelled if job.status != JobStatus.RUNNING]


def _send_cancelled(ids: list[JobId]) -> None:
    if ids:
        signals.jobs_cancelled.send_robust(None, job_ids=ids, reason="cancelled")
