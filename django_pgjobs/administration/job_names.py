"""Look up the job that an operator names."""

from __future__ import annotations

from typing import Any, TypeAlias

from ..adapters.task_objects import Task, get_task_definition, is_task
from ..definitions.definition import MAX_NAME_BYTES, JobDefinition, is_text
from ..definitions.registry import registry
from ..exceptions import OperationError
from ..parsing import short_repr
from ..producer.jobs import Job

JobOrName: TypeAlias = Job[..., Any] | Task | str


def name_of_job(job: JobOrName, error: type[Exception] = OperationError) -> str:
    """Return the name of a job or a task. Raise ``error`` for a task of another backend."""
    if is_task(job):
        return str(get_task_definition(job, error).name)
    return job.name if isinstance(job, Job) else job


def current_and_former_names(job: JobOrName) -> tuple[str, ...]:
    """Return the names that a job may be stored under, the current one first.

    Raises:
        OperationError: no job could have this name, or the task has another backend.
    """
    name = name_of_job(job)
    if not is_text(name, MAX_NAME_BYTES):
        raise OperationError(
            f"A job name must be text of 1 to {MAX_NAME_BYTES} bytes, not {short_repr(name)}."
        )
    definition = registry.find(name)
    return definition.names if definition else (name,)


def load_job(job: JobOrName) -> JobDefinition:
    """Return a job's definition, or raise OperationError if it can't be enqueued by name."""
    name = current_and_former_names(job)[0]
    definition = registry.load(name)
    if definition is None:
        raise OperationError(registry.explain_missing(name))
    refuse_celery_task(definition)
    return definition


def refuse_celery_task(definition: JobDefinition | None) -> None:
    """Raise OperationError for a Celery task: only Celery can write its message and task id."""
    if definition is not None and definition.is_foreign:
        raise OperationError(
            f"{definition.name} is a Celery task, so only Celery can send it. Use delay(), or "
            "the command celery call."
        )
