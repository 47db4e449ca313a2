"""The backend class to use in the ``TASKS`` setting."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final, cast
from weakref import WeakSet

from django.apps import apps
from django.core.checks import CheckMessage, Error
from django.db import ProgrammingError, transaction
from psycopg.errors import InsufficientPrivilege
from psycopg.pq import TransactionStatus

from ..adapters.compat import (
    BaseTaskBackend,
    InvalidTask,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
)
from ..conf import get_connection
from ..definitions.definition import JobDefinition, queue_problems
from ..definitions.django_tasks import DjangoTaskDefinition
from ..definitions.registry import registry
from ..exceptions import (
    DeclarationError,
    EncryptionKeyMissing,
    StorageUnavailable,
    UndecodablePayload,
)
from ..producer import enqueueing, fast_path, routing
from ..producer.guards.mistakes import sync_only
from ..producer.options import EnqueueOptions, to_model_datetime
from ..producer.web_requests import note_unfinished
from ..schema.job_meta import RUN_AFTER
from ..states import JobStatus
from .backport import send_signal, shared_exceptions
from .jobs import define_job
from .options import check_keys, check_paths, find_problems
from .results import as_json_argument, find_result, new_result
from .tasks import PgJobsTask, find_task

if TYPE_CHECKING:
    from ..store.enqueue import InsertedJob, NewJob

logger = logging.getLogger("django_pgjobs.backend")

#: The tasks that this process has enqueued with arguments that don't match their function.
_warned: Final[WeakSet[JobDefinition]] = WeakSet()


class PgJobsBackend(BaseTaskBackend):
    """Enqueues tasks as jobs, in the caller's transaction.

    Django creates backends at import time, before the models are loaded, and again in each thread.
    So a backend holds no important state.
    """

    task_class = PgJobsTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    @shared_exceptions()
    def validate_task(self, task: Task[..., Any]) -> None:
        """Check that a task can run as a job, and register it with this process.

        Raises:
            InvalidTask: The task or one of the backend's options is invalid.
        """
        super().validate_task(task)
        self.define(task)

    def define(self, task: Task[..., Any], name: str | None = None) -> JobDefinition:
        """Return the job definition for ``task``, under ``name`` or else its current job name.

        Raises:
            InvalidTask: An option of the task or the backend is invalid.
        """
        if self._problems:
            raise InvalidTask(self._problems[0])
        try:
            return define_job(task, self.options, name)
        except DeclarationError as error:
            raise InvalidTask(str(error)) from error

    @sync_only("aenqueue")
    def enqueue(  # type: ignore[override]
        self, task: Task[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> TaskResult[..., Any]:
        """Enqueue a task in the current transaction on its database or shard.

        For a duplicate of a task with ``unique_by``, return the existing task's result.

        Raises:
            InvalidTask: The task is invalid, or workers would not be able to import it.
            TypeError: An argument is not JSON serializable. Nothing was written.
            EnqueueError: For the same reasons as any other job.
            TransactionManagementError: A ``task_enqueued`` receiver broke the transaction.
        """
        self.validate_task(task)
        arguments = {"args": as_json_argument(list(args)), "kwargs": as_json_argument(kwargs)}
        job = self._row(task, arguments)
        with routing.on_common_shard([job]):
            write = self._write if job.idempotency_key is None else self._write_unique
            return write(task, job, arguments)

    def _write(
        self, task: Task[..., Any], job: NewJob, arguments: dict[str, Any]
    ) -> TaskResult[..., Any]:
        """Insert the job of a task without a unique key, and send ``task_enqueued``."""
        # Commit together with what the receivers write, so no worker starts before they have run.
        around_all = partial(transaction.atomic, using=get_connection().alias, savepoint=False)
        with fast_path.fast_enqueue(job, around_all=around_all) as written:
            # The job has no idempotency or unique key, so it is always inserted.
            inserted = cast("InsertedJob", written)
            result = new_result(
                task,
                inserted.id,
                TaskResultStatus.READY,
                to_model_datetime(inserted.created_at),
                arguments,
            )
            self._send_enqueued(result)
        return result

    def _write_unique(
        self, task: Task[..., Any], job: NewJob, arguments: dict[str, Any]
    ) -> TaskResult[..., Any]:
        """Like ``_write``, but return the existing task's result if the job is a duplicate."""
        # With a savepoint, so that a refusal such as a quota's leaves the caller's block usable.
        with transaction.atomic(using=get_connection().alias):
            handle = enqueueing.enqueue_one(job)
            if not handle.created:
                return _existing_result(task, handle.id)
            result = _brief_result(task, handle.id, arguments)
            self._send_enqueued(result)
        return result

    def _send_enqueued(self, result: TaskResult[..., Any]) -> None:
        send_signal("task_enqueued", type(self), result)
        connection = get_connection()
        is_aborted = connection.connection.info.transaction_status == TransactionStatus.INERROR
        if is_aborted or connection.needs_rollback:
            # Otherwise PostgreSQL or Django would silently turn the commit into a rollback.
            raise transaction.TransactionManagementError(
                "The task was not enqueued: a query in a task_enqueued receiver failed and "
                "aborted the transaction. Wrap such queries in transaction.atomic()."
            )

    @shared_exceptions()
    def job_definition(self, task: Task[..., Any]) -> JobDefinition:
        """Return the definition of the jobs that run ``task``.

        Raises:
            InvalidTask: The task is invalid, or workers would not be able to import it.
        """
        definition = self.define(task)
        if find_task(definition.name) is None:
            raise InvalidTask(
                f"Workers import a task by its path, but there is no task at {task.module_path}. "
                "Assign the task to a module-level variable with the name of its function."
            )
        return definition

    def _row(self, task: Task[..., Any], arguments: dict[str, Any]) -> NewJob:
        """Return the job to insert for a call of ``task``."""
        definition = self.job_definition(task)
        _warn_of_arguments(definition, arguments)
        options = EnqueueOptions(
            queue=task.queue_name, priority=int(task.priority), at=task.run_after
        )
        run_after = task.run_after.isoformat() if task.run_after else None
        return enqueueing.new_job(definition, options, arguments, {RUN_AFTER: run_after})

    @shared_exceptions()
    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        """Return the result of a task that was enqueued on this backend.

        Raises:
            TaskResultDoesNotExist: The id is unknown, the job has been deleted after its retention
                period, or the task no longer exists in the code.
        """
        try:
            result = find_result(int(result_id))
        except (TypeError, ValueError):
            raise TaskResultDoesNotExist(result_id) from None
        if result.backend != self.alias:
            raise TaskResultDoesNotExist(result_id)
        if not result.is_finished:
            note_unfinished(int(result.id))
        return result

    def check(self, **kwargs: Any) -> list[CheckMessage]:
        """Run the system checks for this backend's entry in ``TASKS``."""
        problems: list[CheckMessage] = [
            Error(problem, id="pgjobs.E005") for problem in self._problems
        ]
        if not apps.is_installed("django_pgjobs"):
            problems.append(
                Error(
                    f"TASKS[{self.alias!r}] requires the django_pgjobs app.",
                    hint="Add 'django_pgjobs' to INSTALLED_APPS.",
                    id="pgjobs.E006",
                )
            )
        return problems or [*check_keys(self.alias), *check_paths(self.alias, self.options)]

    @cached_property
    def _problems(self) -> list[str]:
        problems = find_problems(self.options)
        problems += [problem for queue in self.queues for problem in queue_problems(queue)]
        return [f"TASKS[{self.alias!r}]: {problem}" for problem in problems]


def _warn_of_arguments(definition: JobDefinition, arguments: dict[str, Any]) -> None:
    """Warn, once per task, if the arguments don't match the task's function.

    This is no error, because Django accepts such a call, and a deploy may fix it.
    """
    if not isinstance(definition, DjangoTaskDefinition) or definition in _warned:
        return
    if error := definition.find_call_error(**arguments):
        _warned.add(definition)
        logger.warning("%s The task will fail in a worker that has this code.", error)


def find_definition(job_name: str) -> JobDefinition | None:
    """Return the definition for a task's job name, importing the task if necessary."""
    task = find_task(job_name)
    if task is not None and isinstance(backend := task.get_backend(), PgJobsBackend):
        # If the task has moved and its old module imports it, this is not its current name.
        backend.define(task, job_name)
    return registry.find(job_name)


registry.finders.append(find_definition)


def _existing_result(task: Task[..., Any], job_id: int) -> TaskResult[..., Any]:
    """Return the result of the task that a duplicate has found, as far as it can be read."""
    try:
        with transaction.atomic(using=get_connection().alias):
            return find_result(job_id)
    except ProgrammingError as error:
        if not isinstance(error.__cause__, InsufficientPrivilege):
            raise
    except (EncryptionKeyMissing, StorageUnavailable, TaskResultDoesNotExist, UndecodablePayload):
        # The work is enqueued, so the caller must not fail.
        pass
    return _brief_result(task, job_id, {})


def _brief_result(
    task: Task[..., Any], job_id: int, arguments: Mapping[str, Any]
) -> TaskResult[..., Any]:
    """Return the result of an unfinished task, from what a producer's role can read."""
    # Backends are created at import time, before the models are loaded.
    from ..models import ActiveJob  # noqa: PLC0415

    jobs = ActiveJob.objects.using(get_connection().alias).filter(pk=job_id)
    # It may have finished since the enqueue found it, which a refresh will show.
    row: Any = jobs.values_list("status", "created_at").first()
    status, created_at = row or (JobStatus.RUNNING, None)
    task_status = (
        TaskResultStatus.RUNNING if status == JobStatus.RUNNING else TaskResultStatus.READY
    )
    return new_result(task, job_id, task_status, created_at, arguments)
