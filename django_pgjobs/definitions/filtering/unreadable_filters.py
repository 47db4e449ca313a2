"""Refuse a filter on ``payload`` that would miss jobs because SQL can't read their argument.

``name`` is the argument, ``jobs`` maps the stored names of the jobs that the filter is about to
their definitions, and ``rows`` are those that the query's other conditions select.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from inspect import Parameter
from typing import Any, Final

from django.db.models import F, Q, QuerySet
from django.db.models.fields.json import HasAnyKeys, HasKey, KeyTextTransform, KeyTransform
from django.db.models.lookups import Contains

from ...arguments.payloads import ERASED
from ...arguments.task_arguments import KWARGS, TASK_FUNCTION, TASK_PAYLOAD_KEYS, read_parameters
from ...conf import get_settings
from ...exceptions import OperationError
from ..definition import JobDefinition
from ..django_tasks import DjangoTaskDefinition
from ..files import FILE
from ..registry import registry

#: The keys of the payload of a Celery task.
_BODY: Final = "body"
_MESSAGE_KEYS: Final = ("envelope", _BODY)


def refuse_unnamed_tasks(name: str, rows: QuerySet[Any]) -> None:
    """Raise OperationError if a filter that names no job would miss a task with this argument.

    Reading every task instead would keep an index from serving the filter, and would select tasks
    that its author didn't think of.
    """
    if name in TASK_PAYLOAD_KEYS:
        return
    takes_any: list[str] = []
    for job in registry:
        # Celery's own tasks, such as celery.chord_unlock, have no arguments of the project.
        if job.name.startswith("celery."):
            continue
        for parameter in _task_parameters(job):
            if parameter.kind is parameter.VAR_KEYWORD:
                takes_any += job.names
            elif parameter.name == name and parameter.kind is not parameter.VAR_POSITIONAL:
                raise _unnamed_task_error(job.name, name)
    in_message = Contains(KeyTextTransform(_BODY, "payload"), f"{json.dumps(name)}:")
    has_keyword = Q(HasKey(KeyTransform(KWARGS, "payload"), name)) | Q(in_message)
    if takes_any and (job_name := _find_job_name(rows, has_keyword, job_name__in=takes_any)):
        raise _unnamed_task_error(job_name, name)


def refuse_celery_tasks(name: str, jobs: Mapping[str, JobDefinition]) -> None:
    """Raise OperationError for a Celery task, whose message may be compressed or pickled."""
    for job in jobs.values():
        if not job.is_foreign:
            continue
        is_parameter = any(parameter.name == name for parameter in _task_parameters(job))
        if is_parameter or name not in _MESSAGE_KEYS:
            raise OperationError(
                f"{job.name} is a Celery task, so a filter can't read its argument {name!r}. "
                "Revoke it by its id or a stamp, or search for the argument in the admin."
            )


def refuse_older_versions(
    name: str, jobs: Mapping[str, JobDefinition], rows: QuerySet[Any]
) -> None:
    """Raise OperationError if only ``upcast`` can tell which value some jobs have."""
    is_older = Q()
    for job_name, job in jobs.items():
        if job.upcast is not None and name in job.call_signature.parameters:
            is_older |= Q(job_name=job_name, payload_version__lt=job.payload_version)
    lacks_argument = ~Q(HasAnyKeys(F("payload"), [name, ERASED]))
    if is_older and (older_name := _find_job_name(rows, is_older & lacks_argument)):
        raise OperationError(
            f"Some {older_name} jobs have an older payload version without the argument {name!r}, "
            "and a filter can't run upcast. Filter each payload_version by its own arguments."
        )


def refuse_files(name: str, jobs: Mapping[str, JobDefinition], rows: QuerySet[Any]) -> None:
    """Raise OperationError if some jobs have the argument in a file."""
    if get_settings().payload_storage is None:
        return
    has_tasks = any(isinstance(job, DjangoTaskDefinition) for job in jobs.values())
    for key in (name, *TASK_PAYLOAD_KEYS) if has_tasks else (name,):
        if job_name := _find_job_name(having_placeholder(rows, key, FILE)):
            raise OperationError(
                f"The argument {name!r} of some {job_name} jobs is stored in a file, so a filter "
                "can't read it. Select them by another argument, by id or by tag."
            )


def having_placeholder(rows: QuerySet[Any], key: str, tag: str) -> QuerySet[Any]:
    """Return the rows that store ``{tag: […]}`` in place of an argument."""
    # Written as a range, which an index on the argument can serve. Arrays sort before objects.
    rows = rows.alias(argument=KeyTransform(key, "payload"))
    return rows.filter(argument__gt={tag: []}, argument__lt={tag: {}})


def _task_parameters(job: JobDefinition) -> list[Parameter]:
    """Return the parameters of a Django or Celery task. Another job has none."""
    if isinstance(job, DjangoTaskDefinition):
        return list(job.call_signature.parameters.values())
    function = getattr(job.function, TASK_FUNCTION, None)
    return read_parameters(function) if function else []


def _find_job_name(rows: QuerySet[Any], *conditions: Q, **lookups: Any) -> str | None:
    job_names = rows.filter(*conditions, **lookups).order_by().values_list("job_name", flat=True)
    return next(iter(job_names[:1]), None)


def _unnamed_task_error(task_name: str, name: str) -> OperationError:
    return OperationError(
        f"The task {task_name} has the argument {name!r}, which a filter that names no job can't "
        "read. Name the jobs and tasks that you mean with of_job(), or with a filter on job_name."
    )
