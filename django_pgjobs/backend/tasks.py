"""The task class, and the mapping between tasks and job names.

A job is named after its task's path, such as ``shop.tasks.send_receipt``. If the task was sent to
a different backend than it declares, the name includes that alias: ``….send_receipt@reports``.

Job names come from the database, so anyone with write access can choose them. A lookup therefore
returns only tasks, and imports only modules of installed apps.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, fields
from datetime import timedelta
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final, Literal, Self

from django.apps import apps

from ..adapters.compat import Task, TaskResult, task_backends
from ..adapters.task_objects import routed_name
from ..definitions.gates.breakers import Breaker, RetryBudget
from ..definitions.gates.limits import Limit
from ..definitions.registry import registry
from ..definitions.retries import BackoffPolicy
from .backport import shared_exceptions

logger = logging.getLogger("django_pgjobs.backend")


@dataclass(frozen=True, slots=True, kw_only=True)
class PgJobsTask(Task):  # type: ignore[type-arg]
    """A task that accepts job options, as in ``@task(timeout=…)``.

    The options mean the same as for ``@job``. None falls back to the backend's ``OPTIONS``, and
    then to the default for all jobs. The task's own entry in ``OPTIONS["tasks"]`` overrides them.
    """

    max_attempts: int | None = None
    timeout: timedelta | Literal[False] | None = None
    backoff: BackoffPolicy | None = None
    retry_on: type[Exception] | Iterable[type[Exception]] | None = None
    discard_on: type[Exception] | Iterable[type[Exception]] | None = None
    atomic: bool | None = None
    pool: str | None = None
    unique_by: str | Sequence[str] | None = None
    concurrency: int | None = None
    limits: Limit | Sequence[Limit] | None = None
    progress_timeout: timedelta | None = None
    keep_logs: str | None = None
    breaker: Breaker | str | None = None
    retry_budget: RetryBudget | None = None
    unique_for: timedelta | None = None
    group_by: str | Sequence[str] | None = None
    tenant_by: str | None = None
    encrypt: bool | str | Sequence[str] | None = None
    redact: str | Sequence[str] | None = None
    #: The arguments that ``using`` was called with. Those outrank the settings.
    _chosen: frozenset[str] = field(default=frozenset(), repr=False, compare=False)

    if not TYPE_CHECKING:

        def using(self, **changes: Any) -> Self:
            """Return a copy with other defaults, as Django's ``Task.using`` does."""
            chosen = self._chosen | {name for name, value in changes.items() if value is not None}
            return Task.using(copy_task(self, _chosen=chosen), **changes)

        get_backend = shared_exceptions()(Task.get_backend)
        get_result = shared_exceptions()(Task.get_result)

        async def aget_result(self, result_id: str) -> TaskResult:
            """Like ``get_result``, for async code."""
            with shared_exceptions():
                return await Task.aget_result(self, result_id)


#: The options that a task accepts in addition to Django's.
JOB_OPTIONS: Final = tuple(
    option.name for option in fields(PgJobsTask) if option.compare and option not in fields(Task)
)


def job_name_for_task(task: Task[..., Any]) -> str:
    """Return the job name for ``task``."""
    path = task.module_path
    declared = find_task(path)
    if declared is None or declared.backend == task.backend:
        return path
    return routed_name(path, task.backend)


def find_task(job_name: str) -> Task[..., Any] | None:
    """Return the task for a job name, or None if there is no such task."""
    path, _, alias = job_name.partition("@")
    module, _, name = path.rpartition(".")
    task = getattr(_find_module(module), name, None)
    # A task that was declared for one of the backport's own backends has the backport's class.
    backported: type[Task[..., Any]] = getattr(sys.modules.get("django_tasks.base"), "Task", Task)
    if not isinstance(task, (Task, backported)) or (alias and alias not in task_backends):
        return None
    return copy_task(task, backend=alias) if alias else task


def copy_task(task: Task[..., Any], **changes: Any) -> Task[..., Any]:
    """Return a copy of a task with ``changes``, like ``using`` but without validation.

    The task was valid when it was enqueued, but its backend's ``QUEUES`` may have changed since.
    """
    copy = object.__new__(type(task))
    for name in task.__dataclass_fields__:
        object.__setattr__(copy, name, changes.get(name, getattr(task, name)))
    return copy


def _find_module(name: str) -> ModuleType | None:
    if name not in sys.modules and apps.get_containing_app_config(name) is None:
        return None
    try:
        # Import it even if it is in sys.modules: another thread may still be importing it.
        return registry.import_module(name)
    except (Exception, SystemExit):
        # Whatever a module does on import, it must not bring down a worker or a view.
        logger.warning("Could not import the module of a task: %s", name, exc_info=True)
        return None
