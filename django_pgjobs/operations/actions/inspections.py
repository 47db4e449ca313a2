"""Ask a worker for the stack and log of a running job."""

from __future__ import annotations

from datetime import datetime, timedelta
from time import monotonic, sleep
from typing import Final

from ...conf import get_connection
from ...exceptions import OperationError
from ...handler.inspections import Inspection, read_inspection
from ...models import ActiveJob
from ...shards import on_shard
from ...store.run.hung_jobs import request_inspection
from ..access.actors import Actor, require
from ..all_shards import shard_of_row
from .force_stops import find_running
from .selection import validate_job_ids

VIEW_PAYLOAD: Final = "django_pgjobs.view_payload"

#: How long ``inspect_job`` waits by default, and at most.
ANSWER_WITHIN: Final = timedelta(seconds=10)
_LONGEST_WAIT: Final = timedelta(hours=1)

#: Seconds between checks for the answer, or for the job's row to be unlocked.
_CHECK_EVERY: Final = 0.1

#: Our own statements lock a running job's row only for moments.
_TRIES: Final = 10


def start_inspection(actor: Actor, job_id: int, *, duration: timedelta) -> datetime | None:
    """Have a job's worker keep its stack and log up to date for ``duration``. Does not wait.

    Returns:
        The time of the request, or None if the job isn't running.

    Raises:
        PermissionRequired: the actor may not view payloads.
        OperationError: the id isn't a positive integer, or the job's row stays locked.
    """
    require(actor, VIEW_PAYLOAD)
    validate_job_ids([job_id])
    with on_shard(shard_of_row(ActiveJob, job_id)):
        for _ in range(_TRIES):
            if find_running(actor, job_id) is None:
                return None
            if requested_at := request_inspection(get_connection(), job_id, duration=duration):
                return requested_at
            sleep(_CHECK_EVERY)
    raise OperationError(
        f"Job #{job_id} can't be inspected, because an open transaction has locked its row."
    )


def inspect_job(actor: Actor, job_id: int, *, timeout: timedelta = ANSWER_WITHIN) -> Inspection:
    """Ask for the stack and log of a running job, and wait for its worker's answer.

    Raises:
        PermissionRequired: the actor may not view payloads.
        OperationError: the job isn't running, its worker doesn't answer within ``timeout``, or a
            transaction is open.
    """
    require(actor, VIEW_PAYLOAD)
    if not timedelta(0) < timeout <= _LONGEST_WAIT:
        raise OperationError(f"The timeout must be positive and at most an hour, not {timeout}.")
    deadline = monotonic() + timeout.total_seconds()
    with on_shard(shard_of_row(ActiveJob, job_id)):
        if not get_connection().get_autocommit():
            raise OperationError(
                "A job can't be inspected inside a transaction, because its worker wouldn't see "
                "the request before the commit."
            )
        requested_at = start_inspection(actor, job_id, duration=timeout)
        while requested_at and (job := find_running(actor, job_id)):
            inspection = read_inspection(job)
            # Without USE_TZ, only the stored time is aware.
            if inspection and inspection.taken_at.timestamp() >= requested_at.timestamp():
                return inspection
            if monotonic() > deadline:
                raise OperationError(
                    f"Worker {job.locked_by} did not send the stack of job #{job_id} within "
                    f"{timeout.total_seconds():g} s. It may be unresponsive or run an older "
                    "release of django-pgjobs. You can still force stop the job."
                )
            sleep(_CHECK_EVERY)
    raise OperationError(f"Job #{job_id} is not running, so it has no stack.")
