"""Build Django's ``TaskResult`` for a task that was just enqueued, is running, or is looked up."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, cast

from django.conf import settings
from django.utils import timezone
from django.utils.crypto import constant_time_compare

from ..adapters.compat import (
    Task,
    TaskError,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
    normalize_json,
)
from ..arguments.payloads import allowing_nul, is_erased
from ..arguments.safe_text import may_have_safe_text, with_safe_text
from ..conf import get_connection
from ..definitions.privacy.encryption import arguments_with_safe_text
from ..definitions.registry import registry
from ..exceptions import EncryptionKeyMissing, StorageUnavailable, UndecodablePayload
from ..handler import results
from ..handler.context import JobContext, claimed_meta
from ..handler.errors import class_path
from ..outcomes import Cancel
from ..schema.job_meta import BEGAN_AT, ENQUEUED_AT, RESULT_TOKEN, RUN_AFTER, SAFE_RESULT
from ..shards import ask_for, ask_for_many
from ..states import EndReason, JobStatus, Outcome
from ..utils.result_ids import format_result_id
from .tasks import copy_task, find_task

if TYPE_CHECKING:
    from django.db.models import QuerySet

    from ..models import ActiveJob, CompletedJob, JobAttempt
    from ..models.jobs import JobHistory

    Failure = JobAttempt | CompletedJob

#: The errors of arguments that this process can't read.
UNREADABLE: Final = (EncryptionKeyMissing, StorageUnavailable, UndecodablePayload)

#: The cancelled tasks that are loaded at once, with their arguments.
_PAGE_SIZE: Final = 50

#: Every other job status maps to READY.
_STATUSES: Final = {
    JobStatus.RUNNING: TaskResultStatus.RUNNING,
    JobStatus.COMPLETED: TaskResultStatus.SUCCESSFUL,
    JobStatus.DEAD: TaskResultStatus.FAILED,
    JobStatus.CANCELLED: TaskResultStatus.FAILED,
}

#: The outcomes of attempts that aren't counted.
_REQUEUED: Final = frozenset({Outcome.SNOOZED, Outcome.RELEASED})

#: The outcomes of attempts that haven't failed. In a job's history, a running or successful
#: attempt has the job's status as its outcome.
_NO_FAILURE: Final = frozenset({JobStatus.RUNNING, JobStatus.COMPLETED})


def as_json_argument(value: Any) -> Any:
    """Return a value after a round trip through JSON. Raises TypeError if it has no JSON form.

    Safe text stays safe, as it does on Django's own backends.
    """
    return _round_trip(normalize_json(value))


def _round_trip(value: Any) -> Any:
    if not may_have_safe_text([value]):
        return json.loads(json.dumps(value))
    if isinstance(value, dict):
        # JSON turns keys into text, so that two may become one. The last of them wins.
        positions = _round_trip({key: position for position, key in enumerate(value)})
        members = list(value.values())
        return {key: _round_trip(members[position]) for key, position in positions.items()}
    return [_round_trip(member) for member in value] if isinstance(value, list) else value


def new_result(
    task: Task[..., Any],
    result_id: str,
    status: TaskResultStatus,
    enqueued_at: datetime | None,
    arguments: Mapping[str, Any],
    *,
    attempts: Sequence[tuple[str, datetime]] = (),
    errors: Sequence[TaskError] = (),
    finished_at: datetime | None = None,
) -> TaskResult[..., Any]:
    """Build a task's result. All times come from the database server's clock.

    Args:
        attempts: The worker id and start time of each attempt.
        errors: One for each failed attempt.
    """
    return TaskResult(
        task=task,
        id=result_id,
        status=status,
        enqueued_at=enqueued_at,
        started_at=attempts[0][1] if attempts else None,
        last_attempted_at=attempts[-1][1] if attempts else None,
        finished_at=finished_at,
        args=arguments.get("args", []),
        kwargs=arguments.get("kwargs", {}),
        backend=task.backend,
        errors=list(errors),
        worker_ids=[worker_id for worker_id, _ in attempts],
    )


def running_result(context: JobContext) -> TaskResult[..., Any]:
    """Return a task's result at the start of an attempt. May raise like :func:`find_result`."""
    task = find_task(context.name)
    meta = claimed_meta(context)
    # The claim has all that the result needs only in a first attempt with decoded arguments.
    claim_suffices = context.attempt == 1 and ENQUEUED_AT in meta and "args" in context.arguments
    if task is None or not claim_suffices:
        # Only the database has earlier attempts, or the arguments after a child process died.
        return find_result(context.id)
    return new_result(
        _as_enqueued(task, context.priority, context.queue, meta),
        format_result_id(context.id, meta.get(RESULT_TOKEN)),
        TaskResultStatus.RUNNING,
        _parse_timestamp(meta[ENQUEUED_AT]),
        context.arguments,
        attempts=[(context.worker_id, _parse_timestamp(meta[BEGAN_AT]))],
    )


def find_result(job_id: int, *, result_id: str | None = None) -> TaskResult[..., Any]:
    """Return a task's result by the id of its job. It must have ``result_id``, if that is given.

    Raises:
        TaskResultDoesNotExist: There is no such job, or it isn't one of this project's tasks.
    """
    history = _read_history(job_id)
    job: ActiveJob | CompletedJob | None = history.job if history else None
    task = find_task(job.job_name) if job else None
    if history is None or job is None or task is None:
        raise TaskResultDoesNotExist(result_id or str(job_id))
    if result_id is not None and not constant_time_compare(result_id, _read_id(job)):
        raise TaskResultDoesNotExist(result_id)
    return _build_result(task, job, history.attempts, _read_arguments(job))


def find_cancelled_results(job_ids: Sequence[int]) -> Iterator[TaskResult[..., Any]]:
    """Yield the results of those cancelled jobs that are tasks whose code this process has."""
    from ..models import CompletedJob  # noqa: PLC0415
    from ..store.history import read_first_end  # noqa: PLC0415

    def select(ids: list[Any]) -> QuerySet[CompletedJob]:
        # The time keeps the query out of older partitions.
        since = read_first_end(get_connection(), ids)
        jobs = CompletedJob.objects.filter(pk__in=ids).order_by("pk")
        return jobs.filter(completed_at__gte=since) if since else jobs.none()

    def read_jobs(ids: list[int]) -> dict[int, CompletedJob]:
        return {job.id: job for job in select(ids)}

    def read_names(ids: list[int]) -> dict[int, str]:
        return dict(select(ids).values_list("pk", "job_name"))

    names = ask_for_many(list(job_ids), read_names)
    tasks = {name: _find_own_task(name) for name in set(names.values())}
    task_ids = [job_id for job_id, name in names.items() if tasks[name]]
    for start in range(0, len(task_ids), _PAGE_SIZE):
        page = task_ids[start : start + _PAGE_SIZE]
        for job in ask_for_many(page, read_jobs).values():
            if task := tasks[job.job_name]:
                yield _cancelled_result(task, job)


def _find_own_task(job_name: str) -> Task[..., Any] | None:
    definition = registry.load(job_name)
    return find_task(job_name) if definition and definition.is_django_task else None


def _cancelled_result(task: Task[..., Any], job: CompletedJob) -> TaskResult[..., Any]:
    """Return a result without the arguments that can't be read, or that are being erased."""
    # A receiver may store them, and the errors that quote them.
    if job.end_reason == EndReason.ERASED:
        return _build_result(task, job, [], {})
    arguments: Mapping[str, Any] = {}
    with suppress(*UNREADABLE):
        arguments = _read_arguments(job)
    history = _read_history(job.id) if job.claims else None
    return _build_result(task, job, history.attempts if history else [], arguments)


def _read_history(job_id: int) -> JobHistory | None:
    # Backends are created at import time, before the models are loaded.
    from ..models import ActiveJob  # noqa: PLC0415

    return ask_for(job_id, lambda: ActiveJob.objects.history_of(job_id))


def _read_id(job: ActiveJob | CompletedJob) -> str:
    return format_result_id(job.id, (job.meta or {}).get(RESULT_TOKEN))


def _read_arguments(job: ActiveJob | CompletedJob) -> Mapping[str, Any]:
    return {} if is_erased(job.payload) else arguments_with_safe_text(job)


def _build_result(
    task: Task[..., Any],
    job: ActiveJob | CompletedJob,
    all_attempts: Sequence[JobAttempt],
    arguments: Mapping[str, Any],
) -> TaskResult[..., Any]:
    # Count attempts the way the job does: only since the last redrive.
    attempts = [
        attempt
        for attempt in all_attempts
        if attempt.generation == job.generation and attempt.outcome not in _REQUEUED
    ]
    failures: list[Failure] = [
        attempt for attempt in attempts if attempt.outcome not in _NO_FAILURE
    ]
    status = _STATUSES.get(job.status, TaskResultStatus.READY)
    if status == TaskResultStatus.FAILED and not failures:
        # It was cancelled or expired before its first attempt, so the reason is on the job.
        failures = [cast("CompletedJob", job)]
    result = new_result(
        _as_enqueued(task, job.priority, job.queue_name, job.meta or {}),
        _read_id(job),
        status,
        job.created_at,
        arguments,
        attempts=[(attempt.worker_id, attempt.started_at) for attempt in attempts],
        errors=[_task_error(failure) for failure in failures],
        finished_at=getattr(job, "completed_at", None),
    )
    if status == TaskResultStatus.SUCCESSFUL:
        value = results.decode_result(job.id, results.stored_result(job))
        if positions := (job.meta or {}).get(SAFE_RESULT):
            with allowing_nul():
                value = with_safe_text(value, positions)
        object.__setattr__(result, "_return_value", value)
    return result


def _as_enqueued(
    task: Task[..., Any], priority: int, queue: str, meta: Mapping[str, Any]
) -> Task[..., Any]:
    """Return a copy of the task with the priority, queue and ``run_after`` of its job."""
    run_after = meta.get(RUN_AFTER)
    return copy_task(
        task,
        priority=priority,
        queue_name=queue,
        run_after=None if run_after is None else datetime.fromisoformat(run_after),
    )


def _parse_timestamp(text: str) -> datetime:
    """Parse a timestamp from the database, respecting ``USE_TZ`` as the ORM does."""
    instant = datetime.fromisoformat(text)
    return instant if settings.USE_TZ else timezone.make_naive(instant)


def _task_error(row: Failure) -> TaskError:
    return TaskError(
        exception_class_path=row.error_class or class_path(Cancel()),
        traceback=getattr(row, "traceback", None) or row.error_message or "",
    )
