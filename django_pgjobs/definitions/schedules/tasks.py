"""Schedules of Django's tasks."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from typing import Any

from ...adapters.task_objects import (
    Task,
    explain_other_backend,
    get_task_definition,
    options_from_using,
    runs_as_job,
)
from ...exceptions import InvalidSchedule
from .. import django_tasks
from ..definition import JobDefinition

logger = logging.getLogger("django_pgjobs")


def definition_to_declare(task: Task) -> JobDefinition:
    """Return the definition for a task's schedule in the code, whatever the task's backend.

    Raising an error would stop a site whose tests use another backend. Skipping the schedule would
    silently lose runs after a mistake in ``TASKS``. So it is declared, and its jobs wait as jobs
    that no worker knows.
    """
    if runs_as_job(task):
        definition: JobDefinition = get_task_definition(task, InvalidSchedule)
        return definition
    logger.warning("%s No worker will run its schedule.", explain_other_backend(task))
    return django_tasks.DjangoTaskDefinition(
        name=task.module_path,
        function=_stub_handler,
        queue=task.queue_name,
        priority=int(task.priority),
        task_function=task.func,
        takes_task_context=task.takes_context,
    )


def _stub_handler(args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> None:
    """A stub with the signature of a task's handler, for a definition that is never registered."""


def read_task_schedule_options(
    task: Task, definition: JobDefinition, arguments: Mapping[str, Any] | None
) -> dict[str, Any]:
    """Check that a task can be scheduled, and return the options that ``using`` has set on it.

    Raises:
        InvalidSchedule: it has ``run_after``, or needs arguments and gets none.
    """
    if task.run_after is not None:
        raise InvalidSchedule(
            f"A schedule of {definition.name} can't have run_after. Pass start_at instead."
        )
    if not arguments:
        # The shared handler accepts a call without arguments, so binding wouldn't notice.
        try:
            definition.call_signature.bind()
        except TypeError as error:
            raise InvalidSchedule(f"Invalid schedule of {definition.name}: {error}.") from None
    return options_from_using(task)
