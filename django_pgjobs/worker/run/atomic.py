"""``atomic=True``: record a job's success in the handler's own transaction.

The handler's changes and the job's success commit together or not at all, so effects in that
database happen exactly once. A worker that dies before the commit leaves no trace; one that dies
after it leaves a completed job. If the reply to the commit is lost, the worker finds the
recorded success with ``resolve_fenced_attempts`` (worker/finish/heartbeat.py).

Above READ COMMITTED, a transaction can't delete a row that has changed since its snapshot, and
every heartbeat changes the job's row. The transaction then commits a *receipt* instead: a separate
record that the job has succeeded. A job with a receipt can only be completed: by the finisher (the
worker's thread that writes outcomes), or by the reaper if the worker dies first. A job whose
output could not be stored in time also commits a receipt, so that the finisher stores the output
and the success.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from django.db import IntegrityError, OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.errors import CheckViolation, SerializationFailure

from ...definitions.privacy.removal import clean_arguments
from ...exceptions import LeaseLost
from ...handler.context import JobContext
from ...handler.transactions import HandlerTransaction
from ...outcomes import Cancel, Snooze
from ...states import JobStatus
from ...store.execute import WorkerId
from ...store.finish.finishing import EndedJob, RecordedSuccess, Success
from ...store.run.handlers import (
    SuccessRecorder,
    begin_record,
    check_fence,
    read_receipt,
    recheck_job,
    save_receipt,
    skip_on_serialization_failure,
)
from ..attempts import Attempt
from .outcomes import end_attempt
from .outcomes.masking import loggable_error
from .outcomes.reporting import log

#: The insert into the history can fail while the maintenance process attaches today's partition.
_TRIES: Final = 5


def run_atomically(attempt: Attempt, call: Callable[[], object]) -> RecordedSuccess | Success:
    """Call the handler, and commit its writes with its success.

    Raises:
        LeaseLost: This worker no longer owns the attempt. Another one is running or has run the
            job.
        Cancel: The job's cancellation was requested. A cancelled job must have no effect, because
            it may be redriven.
    """
    connection = connections[attempt.context.database]
    # The previous attempt may have committed a receipt just as another statement requeued the job.
    # That statement couldn't see the receipt, so look for it before calling the handler again.
    if attempt.job.claims > 1 and (committed := read_receipt(connection, *attempt.key)):
        committed.cleaned_arguments = clean_arguments(
            attempt.job.payload, attempt.job.meta, attempt.definition
        )
        return committed
    handler_transaction = HandlerTransaction(attempt.context)
    outcome = None
    try:
        with handler_transaction.open():
            # The job's timeout ends when this returns, so it can't interrupt the commit.
            success = end_attempt.build_success(attempt, call())
            handler_transaction.note_returned()
            outcome = _record(connection, success, attempt.context)
    except BaseException as error:
        if handler_transaction.may_repeat_after(error):
            # Run the job again at once, without counting the attempt.
            raise Snooze(0) from error
        if outcome is None or not handler_transaction.is_committed:
            raise
        # The error came after the commit.
        log(
            logging.ERROR,
            "An on_commit hook raised an exception. The job is completed, but the remaining hooks "
            "did not run: id=%s name=%s",
            attempt.job.id,
            attempt.job.job_name,
            exc_info=loggable_error(attempt, error),
        )
    return outcome


def _record(
    connection: BaseDatabaseWrapper, success: Success, context: JobContext
) -> RecordedSuccess | Success:
    """Write the success in the handler's transaction, by completing the job or with a receipt.

    Return a ``RecordedSuccess`` if the job is completed. After a receipt, return ``success``,
    which the finisher still has to write.
    """
    recorder = SuccessRecorder(connection)
    if context._output and not context._output.flush():
        # The output could not be stored in time, so the finisher has to complete the job.
        begin_record(connection)
        if _save_receipt(connection, success):
            return success
    try:
        written = _complete(recorder, success, WorkerId(context.worker_id))
    except OperationalError as error:
        if not isinstance(error.__cause__, SerializationFailure):
            raise
        # The job's row has changed since the transaction's snapshot.
        recorder.undo()
        if _save_receipt(connection, success):
            return success
        raise
    cancel_flags = [job.status != JobStatus.COMPLETED for job in written]
    _check_may_commit(success, cancel_flags)
    return RecordedSuccess(success.id, success.fence_token, written[0].batch_id)


def _save_receipt(connection: BaseDatabaseWrapper, success: Success) -> bool:
    """Save a receipt if the job may commit. Return False after a serialization failure."""
    key = success.id, success.fence_token
    with skip_on_serialization_failure(connection):
        _check_may_commit(success, check_fence(connection, *key))
        save_receipt(connection, success)
        return True
    # This is reached only if skip_on_serialization_failure() has suppressed a serialization
    # failure. Raise if its cause is a lost lease or a cancellation.
    _check_may_commit(success, recheck_job(connection, *key))
    return False


def _complete(recorder: SuccessRecorder, success: Success, worker_id: WorkerId) -> list[EndedJob]:
    """Move the job to the history, and try again if no partition accepts its row just then."""
    for _ in range(_TRIES - 1):
        try:
            return recorder.complete(success, worker_id)
        except IntegrityError as error:
            if not isinstance(error.__cause__, CheckViolation):
                raise
            recorder.undo()
    return recorder.complete(success, worker_id)


def _check_may_commit(success: Success, cancel_flags: list[bool]) -> None:
    """Raise unless the job may commit.

    ``cancel_flags`` is empty if the lease is lost. Otherwise it has one value, which says whether
    the job is cancelled.
    """
    if not cancel_flags:
        raise LeaseLost(
            f"Job {success.id} lost its lease before its transaction could commit. The handler's "
            "changes were rolled back.",
            job_id=success.id,
            fence_token=success.fence_token,
        )
    if any(cancel_flags):
        raise Cancel("The job was cancelled before its transaction could commit.")
