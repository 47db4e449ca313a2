"""``atomic=True``: record a job's success in the handler's own transaction.

The handler's changes and the job's success commit together or not at all, so effects in that
database happen exactly once. A worker that dies before the commit leaves no trace; one that dies
after it leaves a completed job. If the reply to the commit is lost, the worker finds the
recorded success with ``cancel_unrecorded`` (worker/finish/heartbeat.py).
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, cast

from django.db import IntegrityError, connections, transaction

from ...exceptions import LeaseLost
from ...outcomes import Cancel
from ...states import JobStatus
from ...store.execute import WorkerId
from ...store.finish import EndedJob, Recorded, Success, complete_jobs
from ..attempts import Attempt
from .reporting import log

#: The insert into the history can fail while the maintenance process attaches today's partition.
_TRIES: Final = 5

#: The SQLSTATE of that failure.
_CHECK_VIOLATION: Final = "23514"


@contextmanager
def transaction_of(attempt: Attempt, *, alias: str) -> Iterator[None]:
    """Open the attempt's transaction, and log errors from its ``on_commit`` hooks.

    The hooks run after the success is committed, so their errors don't fail the job.
    """
    connection = connections[alias]
    committed: list[bool] = []
    try:
        # Inside a test's transaction, the hooks run later or never.
        is_outermost = not connection.in_atomic_block
        with transaction.atomic(using=alias):
            if is_outermost:
                # Registered first, because a hook that raises skips the hooks after it.
                transaction.on_commit(lambda: committed.append(True), using=alias)
            yield
    except BaseException:
        if not committed:
            raise
        log(
            logging.ERROR,
            "An on_commit hook raised an exception. The job is completed, but the remaining hooks "
            "did not run: id=%s name=%s",
            attempt.job.id,
            attempt.job.job_name,
            exc_info=True,
        )


def record_success(success: Success, *, alias: str, worker_id: WorkerId) -> Recorded:
    """Record a success in the open transaction on ``alias``. Roll it back if this raises.

    Raises:
        LeaseLost: This worker no longer owns the attempt. Another one is running or has run the
            job.
        Cancel: The job's cancellation was requested. A cancelled job must have no effect, because
            it may be redriven.
    """
    written: list[EndedJob] = []
    connection = connections[alias]
    # Unlike atomic(), this leaves the release to the commit, which saves a round trip.
    savepoint = connection.savepoint()
    for tries in range(1, _TRIES + 1):
        try:
            written = complete_jobs(connection, [success], worker_id=worker_id)
            break
        except IntegrityError as error:
            if getattr(error.__cause__, "sqlstate", None) != _CHECK_VIOLATION or tries == _TRIES:
                raise
            connection.savepoint_rollback(cast("str", savepoint))
    if not written:
        raise LeaseLost(
            f"Job {success.id} lost its lease before its transaction could commit. The handler's "
            "changes were rolled back.",
            job_id=success.id,
            fence_token=success.fence_token,
        )
    (job,) = written
    if job.status != JobStatus.COMPLETED:
        raise Cancel("The job was cancelled before its transaction could commit.")
    return Recorded(job.id, success.fence_token, job.batch_id)
