"""Jobs in any state, for tests of code that shows or counts them."""

from __future__ import annotations

from datetime import timedelta
from typing import Any, Final

from django.db import connections

from ..administration.operations import cancel
from ..conf import get_settings
from ..models import ActiveJob, CompletedJob
from ..producer.jobs import JobRequest
from ..shards import on_shard_of
from ..states import FINAL, JobStatus, Outcome
from ..store.claim import ClaimedJob, claim_jobs_of_tenant
from ..store.connections.sessions import new_process_id
from ..store.execute import JobId, WorkerId
from ..store.finish import Ending, Success, complete_jobs, end_attempts

#: How long a job waits that was delayed, has failed or was snoozed.
_WAIT: Final = timedelta(hours=1)

#: Where a claim finds one job only, and neither a pause nor a cap.
_APART: Final[dict[str, Any]] = {"queue_name": "django_pgjobs.make_job", "tenant_id": -(2**62)}

_ERROR: Final = {
    "error_class": "builtins.Exception",
    "error_message": "Made by make_job().",
    "traceback": "Exception: Made by make_job().\n",
    "fingerprint": "0" * 16,
}

#: How the attempt of a job has ended that is in one of these states.
_ENDINGS: Final[dict[JobStatus, dict[str, Any]]] = {
    JobStatus.FAILED: {"outcome": Outcome.FAILED, "delay": _WAIT, **_ERROR},
    JobStatus.RETRYABLE: {"outcome": Outcome.SNOOZED, "delay": _WAIT},
    JobStatus.DEAD: {"outcome": Outcome.FAILED, "may_retry": False, **_ERROR},
}


def make_job(
    job: JobRequest[...], status: str = JobStatus.PENDING, /, *args: Any, **kwargs: Any
) -> ActiveJob | CompletedJob:
    """Return a job in a given state. Its handler does not run.

    The rows are written by the statements that write them in production, so that they are as they
    would be there, and the history is complete::

        make_job(send_receipt.using(tenant=7), "dead", order_id=1)

    Args:
        job: what ``@job`` has made, perhaps with options by ``using``.
        status: of the job.
        *args: arguments of the handler, as for ``enqueue``.
        **kwargs: likewise.

    Raises:
        ValueError: there is no such status.
        InvalidPayload: the arguments do not fit the handler, or cannot be stored.
    """
    wanted = JobStatus(status)
    if wanted == JobStatus.SCHEDULED and not (job.options.delay or job.options.at):
        job = job.using(delay=_WAIT)
    elif wanted != JobStatus.SCHEDULED and job.definition.debounce:
        job = job.using(delay=timedelta(0))
    job_id = job.enqueue(*args, **kwargs).id
    with on_shard_of(job_id):
        return _put_into(wanted, job_id)


def _put_into(wanted: JobStatus, job_id: JobId) -> ActiveJob | CompletedJob:
    match wanted:
        case JobStatus.PENDING | JobStatus.SCHEDULED:
            pass
        case JobStatus.BLOCKED:
            ActiveJob.objects.filter(pk=job_id).update(status=wanted, held_by="make_job")
        case JobStatus.CANCELLED:
            cancel(None, [job_id])
        case _:
            _run(job_id, wanted)
    model = CompletedJob if wanted in FINAL else ActiveJob
    row: ActiveJob | CompletedJob = model.objects.get(pk=job_id)
    return row


def _run(job_id: JobId, wanted: JobStatus) -> None:
    """Begin an attempt and, unless the job is to be running, end it."""
    settings = get_settings()
    connection, worker_id = connections[settings.database], WorkerId(new_process_id())
    claimed = _claim(job_id, worker_id)
    if wanted == JobStatus.COMPLETED:
        success = Success(claimed.id, claimed.fence_token, None)
        complete_jobs(connection, [success], worker_id=worker_id)
    elif wanted != JobStatus.RUNNING:
        ending = Ending(id=claimed.id, fence_token=claimed.fence_token, **_ENDINGS[wanted])
        end_attempts(
            connection,
            [ending],
            worker_id=worker_id,
            backoff_base=settings.backoff_base,
            backoff_cap=settings.backoff_cap,
        )


def _claim(job_id: JobId, worker_id: WorkerId) -> ClaimedJob:
    settings, rows = get_settings(), ActiveJob.objects.filter(pk=job_id)
    (own,) = rows.values(*_APART)
    rows.update(status=JobStatus.PENDING, **_APART)
    (claimed,) = claim_jobs_of_tenant(
        connections[settings.database],
        queue=_APART["queue_name"],
        tenant_id=_APART["tenant_id"],
        worker_id=worker_id,
        limit=1,
        lease=settings.lease_duration,
    ).jobs
    rows.update(**own)
    return claimed
