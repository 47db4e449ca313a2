"""Results of tasks: one that was just enqueued, one that begins to run, and any by its id."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from django.conf import settings
from django.utils import timezone

from ..compat import (
    Task,
    TaskError,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
    normalize_json,
)
from ..definitions.arguments.encryption import stored_arguments
from ..definitions.arguments.payloads import decode_stored
from ..definitions.attempts.context import JobContext
from ..definitions.attempts.errors import class_path
from ..outcomes import Cancel
from ..shards import ask_for
from ..states import JobStatus, Outcome
from .tasks import changed, find_task

#: Of jobs with any other status, the task is ready to run.
_STATUSES: Final = {
    JobStatus.RUNNING: TaskResultStatus.RUNNING,
    JobStatus.COMPLETED: TaskResultStatus.SUCCESSFUL,
    JobStatus.DEAD: TaskResultStatus.FAILED,
    JobStatus.CANCELLED: TaskResultStatus.FAILED,
}

#: Outcomes of attempts that do not count.
_REQUEUED: Final = frozenset({Outcome.SNOOZED, Outcome.RELEASED})

#: What the last attempt has for an outcome while it runs, and when it has succeeded.
_NO_FAILURE: Final = frozenset({JobStatus.RUNNING, JobStatus.COMPLETED})


def as_json(value: Any) -> Any:
    """Return a value as it comes back from JSON, where a tuple, for instance, becomes a list.

    Raises:
        TypeError: JSON has no form for it.
    """
    return json.loads(json.dumps(normalize_json(value)))


def new_result(
    task: Task[..., Any],
    job_id: int,
    status: TaskResultStatus,
    enqueued_at: datetime,
    arguments: Mapping[str, Any],
    *,
    attempts: Sequence[tuple[str, datetime]] = (),
    errors: Sequence[TaskError] = (),
    finished_at: datetime | None = None,
) -> TaskResult[..., Any]:
    """Return the result of a task.

    Args:
        task: as it was enqueued.
        job_id: of the job that carries it.
        status: of the task.
        enqueued_at: on the server's clock, as all times.
        arguments: of the job.
        attempts: worker and start of each.
        errors: one for each attempt that failed.
        finished_at: None before its end.
    """
    return TaskResult(
        task=task,
        id=str(job_id),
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
    """Return the result of a task at the beginning of an attempt.

    Raises:
        TaskResultDoesNotExist: as for :func:`find_result`.
    """
    task, meta = find_task(context.name), context.claimed_meta
    is_known = context.attempt == 1 and "enqueued_at" in meta and "args" in context.arguments
    if task is None or not is_known:
        # Earlier attempts are on record only; so are the arguments where a process has died.
        return find_result(context.id)
    return new_result(
        _as_enqueued(task, context.priority, context.queue, meta),
        context.id,
        TaskResultStatus.RUNNING,
        _instant(meta["enqueued_at"]),
        context.arguments,
        attempts=[(context.worker_id, _instant(meta["began_at"]))],
    )


def find_result(job_id: int) -> TaskResult[..., Any]:
    """Return the result of a task by the id of its job.

    Raises:
        TaskResultDoesNotExist: there is no such job, or it carries no task of this project.
    """
    # Backends are made while modules are imported, when there are no models yet.
    from ..models import ActiveJob  # noqa: PLC0415

    history = ask_for(job_id, lambda: ActiveJob.objects.history_of(job_id))
    job: Any = history and history.job
    task = job and find_task(job.job_name)
    if history is None or not task:
        raise TaskResultDoesNotExist(str(job_id))
    # Since the last redrive, as the job counts them.
    attempts = [
        attempt
        for attempt in history.attempts
        if attempt.generation == job.generation and attempt.outcome not in _REQUEUED
    ]
    failures: list[Any] = [each for each in attempts if each.outcome not in _NO_FAILURE]
    status = _STATUSES.get(job.status, TaskResultStatus.READY)
    if status == TaskResultStatus.FAILED and not failures:
        # Cancelled or expired before its first attempt: the job has the reason.
        failures = [job]
    result = new_result(
        _as_enqueued(task, job.priority, job.queue_name, job.meta or {}),
        job.id,
        status,
        job.created_at,
        stored_arguments(job),
        attempts=[(attempt.worker_id, attempt.started_at) for attempt in attempts],
        errors=[_error_of(failure) for failure in failures],
        finished_at=getattr(job, "completed_at", None),
    )
    if status == TaskResultStatus.SUCCESSFUL:
        object.__setattr__(result, "_return_value", decode_stored(job.result))
    return result


def _as_enqueued(
    task: Task[..., Any], priority: int, queue: str, meta: Mapping[str, Any]
) -> Task[..., Any]:
    run_after = meta.get("run_after")
    return changed(
        task,
        priority=priority,
        queue_name=queue,
        run_after=None if run_after is None else datetime.fromisoformat(run_after),
    )


def _instant(text: str) -> datetime:
    """Return a time of the server as the ORM would."""
    instant = datetime.fromisoformat(text)
    return instant if settings.USE_TZ else timezone.make_naive(instant)


def _error_of(row: Any) -> TaskError:
    return TaskError(
        exception_class_path=row.error_class or class_path(Cancel()),
        traceback=getattr(row, "traceback", None) or row.error_message or "",
    )
