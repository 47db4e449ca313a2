"""Create jobs that a plain enqueue can't.

A job in any state tests code that displays or counts jobs. One that is stored as earlier code did
tests ``upcast`` and ``former_names``.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any, Final

from django.db import connections
from django.db.models import Func
from django.utils import timezone

from ..adapters.task_objects import Task, explain_other_backend, is_task, runs_as_job
from ..conf import get_connection, get_settings
from ..definitions.definition import JobDefinition
from ..definitions.registry import registry
from ..models import ActiveJob, CompletedJob
from ..operations.actions import cancel
from ..parsing import parse_id
from ..producer.enqueueing import enqueue_one, new_job
from ..producer.handles.enqueued import EnqueuedJob
from ..producer.jobs import JobRequest
from ..producer.options import NO_OPTIONS
from ..schema.job_meta import RESULT_TOKEN
from ..shards import on_shard_of
from ..states import FINAL, JobStatus, Outcome
from ..store.claim.claiming import ClaimedJob, claim_jobs_of_tenant
from ..store.connections.sessions import new_process_id
from ..store.execute import JobId, WorkerId
from ..store.finish.finishing import Success, UnsuccessfulEnding, complete_jobs, end_attempts
from .runs import helper_calls

#: How long a delayed, retrying or snoozed job waits.
_WAIT: Final = timedelta(hours=1)

#: A job is moved here to be claimed, away from other jobs, paused queues and tenant caps.
_PRIVATE_QUEUE: Final[dict[str, Any]] = {
    "queue_name": "django_pgjobs.make_job",
    "tenant_id": -(2**62),
}

_ERROR: Final = {
    "error_class": "builtins.Exception",
    "error_message": "Made by make_job().",
    "traceback": "Exception: Made by make_job().\n",
    "fingerprint": "0" * 16,
}

#: The ending that puts a running job into each of these states.
_ENDINGS: Final[dict[JobStatus, dict[str, Any]]] = {
    JobStatus.FAILED: {"outcome": Outcome.FAILED, "delay": _WAIT, **_ERROR},
    JobStatus.RETRYABLE: {"outcome": Outcome.SNOOZED, "delay": _WAIT},
    JobStatus.DEAD: {"outcome": Outcome.FAILED, "may_retry": False, **_ERROR},
}


def make_job(
    job: JobRequest[...] | Task, status: str = JobStatus.PENDING, /, *args: Any, **kwargs: Any
) -> ActiveJob | CompletedJob:
    """Create and return a job with the given status, without running its handler.

    The rows are written by the same statements as in production, so they are realistic and the
    job's history is complete::

        make_job(send_receipt.using(tenant=7), "dead", order_id=1)

    Args:
        job: A ``@job`` function or a Django task, optionally with options from ``using``.
        status: The status that the job should have.
        *args: The handler's positional arguments, as for ``enqueue``.
        **kwargs: The handler's keyword arguments.

    Raises:
        ValueError: There is no such status.
        InvalidPayload: The arguments don't match the handler, or cannot be serialized.
    """
    target_status = JobStatus(status)
    # A job that should be scheduled needs a delay. Any other must not wait for its debounce.
    if is_task(job):
        if not runs_as_job(job):
            raise TypeError(explain_other_backend(job))
        if target_status == JobStatus.SCHEDULED and job.run_after is None:
            job = job.using(run_after=timezone.now() + _WAIT)
    elif target_status == JobStatus.SCHEDULED and not (job.options.delay or job.options.at):
        job = job.using(delay=_WAIT)
    elif target_status != JobStatus.SCHEDULED and job.definition.debounce:
        job = job.using(delay=timedelta(0))
    with helper_calls:
        job_id = JobId(parse_id(job.enqueue(*args, **kwargs).id))
        with on_shard_of(job_id):
            if is_task(job):
                # Without the random part, get_result() takes the id of the row.
                meta = Func("meta", template=f"%(expressions)s - '{RESULT_TOKEN}'")
                ActiveJob.objects.filter(pk=job_id).update(meta=meta)
            return _move_to_status(target_status, job_id)


def _move_to_status(target_status: JobStatus, job_id: JobId) -> ActiveJob | CompletedJob:
    match target_status:
        case JobStatus.PENDING | JobStatus.SCHEDULED:
            pass
        case JobStatus.BLOCKED:
            ActiveJob.objects.filter(pk=job_id).update(status=target_status, held_by="make_job")
        case JobStatus.CANCELLED:
            cancel(None, [job_id])
        case _:
            _simulate_attempt(job_id, target_status)
    model = CompletedJob if target_status in FINAL else ActiveJob
    row: ActiveJob | CompletedJob = model.objects.get(pk=job_id)
    return row


def _simulate_attempt(job_id: JobId, target_status: JobStatus) -> None:
    """Start an attempt, and finish it unless the job should stay running."""
    settings = get_settings()
    connection = get_connection()
    worker_id = WorkerId(new_process_id())
    claimed = _claim(job_id, worker_id)
    if target_status == JobStatus.COMPLETED:
        success = Success(claimed.id, claimed.fence_token, result=None)
        complete_jobs(connection, [success], worker_id=worker_id)
    elif target_status != JobStatus.RUNNING:
        ending = UnsuccessfulEnding(
            id=claimed.id, fence_token=claimed.fence_token, **_ENDINGS[target_status]
        )
        end_attempts(
            connection,
            [ending],
            worker_id=worker_id,
            backoff_base=settings.backoff_base,
            backoff_cap=settings.backoff_cap,
        )


def _claim(job_id: JobId, worker_id: WorkerId) -> ClaimedJob:
    """Claim exactly this job, by moving it to a queue and tenant of its own for the claim."""
    settings = get_settings()
    rows = ActiveJob.objects.filter(pk=job_id)
    (original,) = rows.values(*_PRIVATE_QUEUE)
    rows.update(status=JobStatus.PENDING, **_PRIVATE_QUEUE)
    (claimed,) = claim_jobs_of_tenant(
        connections[settings.database],
        queue=_PRIVATE_QUEUE["queue_name"],
        tenant_id=_PRIVATE_QUEUE["tenant_id"],
        worker_id=worker_id,
        limit=1,
        lease=settings.lease_duration,
    ).jobs
    rows.update(**original)
    return claimed


def enqueue_old_version(
    job: JobRequest[...] | str, payload_version: int, /, **arguments: Any
) -> EnqueuedJob:
    """Enqueue a job with the arguments of an earlier ``payload_version``, without checking them.

    ::

        enqueue_old_version(render, 1, document_id=7)

    Its ``unique_by``, ``group_by`` and ``tenant_by`` apply if it has all of their arguments.

    Args:
        job: A ``@job`` function, optionally with options from ``using``, or one of its names. A
            former name is stored as it is.
        payload_version: At most the job's own.
        **arguments: The old arguments. Pass a dict in place of an object.

    Raises:
        ValueError: The job has had no such version.
        InvalidPayload: An argument cannot be stored.
        UnknownJob: No job with that name is registered.
    """
    if not isinstance(job, JobRequest | str):
        raise TypeError(f"Expected a @job function or a job name, not {job!r}.")
    current = registry.get(job) if isinstance(job, str) else job.definition
    if type(payload_version) is not int or not 1 <= payload_version <= current.payload_version:
        raise ValueError(
            f"The version of {current.name} must be from 1 to {current.payload_version}, not "
            f"{payload_version!r}."
        )
    has_key = current.unique_by is not None and arguments.keys() >= set(current.unique_by)
    old = JobDefinition(
        name=job if isinstance(job, str) else current.name,
        function=_take_anything,
        payload_version=payload_version,
        queue=current.queue,
        priority=current.priority,
        max_attempts=current.max_attempts,
        encrypt=current.encrypt,
        redact=current.redact,
        large_payload=current.large_payload,
        unique_by=current.unique_by if has_key else None,
        group_by=current.group_by if arguments.keys() >= set(current.group_by) else (),
        tenant_by=current.tenant_by if current.tenant_by in arguments else None,
    )
    options = NO_OPTIONS if isinstance(job, str) else job.options
    return enqueue_one(new_job(old, options, arguments))


def _take_anything(**arguments: Any) -> None:
    """Stand in for the old handler's signature."""
