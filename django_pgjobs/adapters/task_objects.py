"""Recognize Django's tasks and their results wherever a job or a handle is expected.

This doesn't import the tasks framework, which Django 5.2 may not have. The objects are Django's or
the backport's, and on Django 6 a project can have both.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, Protocol, runtime_checkable

from django.conf import settings

if TYPE_CHECKING:
    from typing_extensions import TypeIs

_FRAMEWORKS: Final = ("django.tasks.base", "django_tasks.base")


class Task(Protocol):
    """A function that is declared with ``@task``, optionally with options from ``using``."""

    @property
    def func(self) -> Callable[..., Any]: ...

    @property
    def name(self) -> str: ...

    @property
    def module_path(self) -> str: ...

    @property
    def backend(self) -> str: ...

    @property
    def queue_name(self) -> str: ...

    @property
    def priority(self) -> int: ...

    @property
    def run_after(self) -> datetime | None: ...

    @property
    def takes_context(self) -> bool: ...

    def get_backend(self) -> Any: ...

    def using(self, *, run_after: datetime | None = None) -> Task: ...

    def enqueue(self, *args: Any, **kwargs: Any) -> Any: ...


class TaskResult(Protocol):
    """What a task's ``enqueue`` or ``get_result`` returns."""

    @property
    def id(self) -> str: ...

    @property
    def task(self) -> Task: ...


@runtime_checkable
class _JobBackend(Protocol):
    """``PgJobsBackend``, which is in a higher layer."""

    def job_definition(self, task: Any) -> Any: ...


def is_task(value: object) -> TypeIs[Task]:
    """Return whether ``value`` is a task, of any backend."""
    return _is_instance(value, "Task")


def is_task_result(value: object) -> TypeIs[TaskResult]:
    """Return whether ``value`` is a task's result, of any backend."""
    return _is_instance(value, "TaskResult")


def runs_as_job(task: Task) -> bool:
    """Return whether the task's backend is ours."""
    return isinstance(task.get_backend(), _JobBackend)


def explain_other_backend(task: Task) -> str:
    """Return the error message for a task that doesn't run as a job."""
    return (
        f"The task {task.module_path} doesn't run as a job, because TASKS[{task.backend!r}] is "
        f"{type(task.get_backend()).__name__}, not django_pgjobs.backend.PgJobsBackend."
    )


def get_task_definition(task: Task, error: type[Exception]) -> Any:
    """Return the task's JobDefinition, or raise ``error`` if the task has another backend.

    Raises:
        InvalidTask: Workers would not be able to import the task.
    """
    if not runs_as_job(task):
        raise error(explain_other_backend(task))
    return task.get_backend().job_definition(task)


def routed_name(path: str, alias: str) -> str:
    """Return the job name of a task that ``using`` has sent to another backend."""
    return f"{path}@{alias}"


def possible_job_names(task: Task) -> list[str]:
    """Return the names that a task's jobs may have: on any backend, unless ``using`` chose one."""
    path = task.module_path
    if task.backend != _as_declared(task).backend:
        return [routed_name(path, task.backend)]
    return [path, *(routed_name(path, alias) for alias in getattr(settings, "TASKS", ()))]


def options_from_using(task: Task) -> dict[str, Any]:
    """Return what ``using`` has set on a task, as the options of a job's ``using``."""
    declared = _as_declared(task)
    # A task is *routed* if using() has chosen another backend. The defaults of its job then come
    # from whichever copy of the task a process saw first, so always set these options.
    is_routed = task.backend != declared.backend
    options: dict[str, Any] = {}
    if is_routed or is_chosen(task, "queue_name"):
        options["queue"] = task.queue_name
    if is_routed or is_chosen(task, "priority"):
        options["priority"] = int(task.priority)
    if task.run_after is not None:
        options["at"] = task.run_after
    return options


def is_chosen(task: Task, attribute: str) -> bool:
    """Return whether ``using`` has set an attribute. Only our own class of tasks records that."""
    is_changed = getattr(task, attribute) != getattr(_as_declared(task), attribute)
    return bool(is_changed) or attribute in getattr(task, "_chosen", ())


def _as_declared(task: Task) -> Task:
    """Return the task as its module declares it, without the changes of ``using``."""
    declared = getattr(sys.modules.get(task.func.__module__), task.name, None)
    return declared if is_task(declared) else task


def _is_instance(value: object, class_name: str) -> bool:
    # Nothing can be an instance of a class whose module hasn't been imported.
    classes = (getattr(sys.modules.get(module), class_name, None) for module in _FRAMEWORKS)
    return any(cls is not None and isinstance(value, cls) for cls in classes)
