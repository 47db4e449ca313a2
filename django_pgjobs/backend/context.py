"""The job's context for a running task, and a stand-in for it on other backends."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NoReturn
from uuid import NAMESPACE_URL, uuid5

from django.core.exceptions import ImproperlyConfigured

from ..adapters.compat import TaskContext
from ..handler.context import JobContext

if TYPE_CHECKING:
    from ..store.gates.dependencies import EndedParent


@dataclass(frozen=True, slots=True, kw_only=True)
class PgJobsTaskContext(TaskContext):  # type: ignore[misc,type-arg]
    """What a worker passes to a task that is declared with ``takes_context=True``."""

    job: JobContext = field(repr=False, compare=False)


def job_context(context: TaskContext[..., Any]) -> JobContext:
    """Return the job's context of a running task, to report progress or notice a cancellation.

    On any other backend, it returns a stand-in that discards progress and output, and is never
    cancelled. Cursors and steps raise ``ImproperlyConfigured`` there.

    Args:
        context: the first argument of a task that is declared with ``takes_context=True``.
    """
    if isinstance(context, PgJobsTaskContext):
        return context.job
    # Don't use running_job(): the immediate backend may be running this task inside another job.
    result = context.task_result
    return _StandIn(
        id=0,
        name=result.task.module_path,
        queue=result.task.queue_name,
        priority=result.task.priority,
        attempt=context.attempt,
        _result_id=result.id,
    )


@dataclass(slots=True, kw_only=True, eq=False)
class _StandIn(JobContext):
    """The context of a task that has no job. It never queries the database."""

    _result_id: str

    @property
    def uid(self) -> str:
        return str(uuid5(NAMESPACE_URL, f"{self.name}/{self._result_id}"))

    @property
    def parents(self) -> list[EndedParent]:
        return []

    @property
    def cursor(self) -> NoReturn:
        self._refuse("a cursor")

    def save_cursor(self, value: Any) -> NoReturn:
        self._refuse("a cursor")

    def _open_journal(self) -> NoReturn:
        self._refuse("steps")

    def _refuse(self, feature: str) -> NoReturn:
        raise ImproperlyConfigured(
            f"The task {self.name} uses {feature}, so it can run only on "
            "django_pgjobs.backend.PgJobsBackend. Change its backend in TASKS."
        )
