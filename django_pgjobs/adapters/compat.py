"""The tasks framework from Django 6, or from the django-tasks backport on Django 5.2."""

from __future__ import annotations

from importlib.util import find_spec
from typing import TYPE_CHECKING, Final

import django

from .versions import explain_outdated

#: False on Django 5.2 if the backport is missing or too old. The other names are then undefined.
HAS_TASKS: Final = django.VERSION >= (6, 0) or (
    find_spec("django_tasks") is not None and not explain_outdated("django-tasks")
)

__all__ = [
    "HAS_TASKS",
    "BaseTaskBackend",
    "InvalidTask",
    "Task",
    "TaskContext",
    "TaskError",
    "TaskResult",
    "TaskResultDoesNotExist",
    "TaskResultStatus",
    "normalize_json",
    "task_backends",
    "task_enqueued",
    "task_finished",
    "task_started",
]

if TYPE_CHECKING or django.VERSION >= (6, 0):
    from django.tasks import TaskContext, TaskResult, TaskResultStatus, task_backends
    from django.tasks.backends.base import BaseTaskBackend
    from django.tasks.base import Task, TaskError
    from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
    from django.tasks.signals import task_enqueued, task_finished, task_started
    from django.utils.json import normalize_json
elif HAS_TASKS:
    # Importing the module registers its checks.
    import django_tasks.checks  # noqa: F401
    from django_tasks import TaskContext, TaskResult, TaskResultStatus, task_backends
    from django_tasks.backends.base import BaseTaskBackend
    from django_tasks.base import Task, TaskError
    from django_tasks.exceptions import InvalidTaskError as InvalidTask
    from django_tasks.exceptions import TaskResultDoesNotExist
    from django_tasks.signals import task_enqueued, task_finished, task_started
    from django_tasks.utils import normalize_json
