"""Look up the job that an operator names."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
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


def selected_names(job: JobOrName) -> tuple[str, ...]:
    """Return the stored names that a job or a full name selects: see ``Registry.stored_names``.

    Raises:
        OperationError: no job could have this name, or the task has another backend.
    """
    name = name_of_job(job)
    if not is_text(name, MAX_NAME_BYTES):
        raise OperationError(
            f"A job name must be text of 1 to {MAX_NAME_BYTES} bytes, not {short_repr(name)}."
        )
    return registry.stored_names(name)


def without_included(names: Sequence[str]) -> list[str]:
    """Drop repeats, and former names beside their current one, so that no job counts twice."""
    included = {former for name in names for former in registry.stored_names(name)[1:]}
    return [name for name in dict.fromkeys(names) if name not in included]


def with_former_names(lookups: Mapping[str, Any]) -> dict[str, Any]:
    """Return ORM lookups in which one on ``job_name`` includes that job's former names."""
    expanded = dict(lookups)
    if "job_name" in lookups and len(names := registry.stored_names(lookups["job_name"])) > 1:
        del expanded["job_name"]
        expanded["job_name__in"] = names
    return expanded


def load_job(job: JobOrName) -> JobDefinition:
    """Return a job's definition, or raise OperationError if it can't be enqueued by name."""
    name = selected_names(job)[0]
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
