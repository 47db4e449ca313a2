"""The backend class to use in the ``TASKS`` setting."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property, partial
from itertools import compress, starmap
from typing import TYPE_CHECKING, Any, cast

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
from ..definitions.registry import registry
from ..exceptions import (
    DeclarationError,
)
from ..producer import enqueueing, fast_path, routing
from ..producer.guards.mistakes import sync_only
from ..producer.options import to_model_datetime
from ..producer.web_requests import note_unfinished
from ..schema.job_meta import RESULT_TOKEN
from ..states import JobStatus
from ..utils.result_ids import RESULT_ID, format_result_id
from .backport import send_signal, shared_exceptions
from .jobs import define_job
from .options import as_configured, check_keys, check_paths, find_problems
from .results import UNREADABLE, find_result, new_result
from .tasks import PgJobsTask, find_task

if TYPE_CHECKING:
    from ..store.enqueue import InsertedJob
    from .calls import Call, CallEncoder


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

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        # Django's default allows only one queue, but another package's task may name any.
        super().__init__(alias, {"QUEUES": []} | params)

    @shared_exceptions()
    def validate_task(self, task: Task[..., Any]) -> None:
        """Check that a task can run as a job, and register it with this process.

        Raises:
            InvalidTask: The task or one of the backend's options is invalid.
        """
        super().validate_task(task if self._problems else as_configured(task, self.options))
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
        task = self._validated(task)
        call = self._create_encoder(task).encode(args, kwargs)
        with routing.on_common_shard([call.job]):
            is_plain = call.job.idempotency_key is None and call.job.group_key is None
            return self._write(task, call) if is_plain else self._write_all(task, [call])[0]

    @sync_only()
    def enqueue_many(
        self, task: Task[..., Any], calls: Iterable[tuple[Sequence[Any], Mapping[str, Any]]]
    ) -> list[TaskResult[..., Any]]:
        """Like ``enqueue``, for many pairs of ``args`` and ``kwargs``."""
        task = self._validated(task)
        prepared = list(starmap(self._create_encoder(task).encode_next, calls))
        with routing.on_common_shard([call.job for call in prepared]):
            return self._write_all(task, prepared) if prepared else []

    def _create_encoder(self, task: Task[..., Any]) -> CallEncoder:
        # Declaring a task must not load all that an enqueue needs.
        from .calls import CallEncoder  # noqa: PLC0415

        return CallEncoder(task, self.job_definition(task))

    def _validated(self, task: Task[..., Any]) -> Task[..., Any]:
        self.validate_task(task)
        return as_configured(task, self.options)

    def _write(self, task: Task[..., Any], call: Call) -> TaskResult[..., Any]:
        """Insert the job of a task without a unique key, and send ``task_enqueued``."""
        # Commit together with what the receivers write, so no worker starts before they have run.
        around_all = partial(transaction.atomic, using=get_connection().alias, savepoint=False)
        with fast_path.fast_enqueue(call.job, around_all=around_all) as written:
            # The job has no idempotency or unique key, so it is always inserted.
            inserted = cast("InsertedJob", written)
            result = call.result(task, inserted.id, to_model_datetime(inserted.created_at))
            self._send_enqueued([result])
        return result

    def _write_all(self, task: Task[..., Any], calls: list[Call]) -> list[TaskResult[..., Any]]:
        """Like ``_write``, but return the existing task's result for a duplicate."""
        jobs = [call.job for call in calls]
        # With a savepoint, so that a refusal such as a quota's leaves the caller's block usable.
        with transaction.atomic(using=get_connection().alias):
            handles = (
                enqueueing.enqueue_all(jobs)
                if len(jobs) > 1
                else [enqueueing.enqueue_one(jobs[0])]
            )
            new_ids = [handle.id for handle in handles if handle.created]
            enqueued_at = _read_briefly(task, new_ids[0]).enqueued_at if new_ids else None
            results = [
                call.result(task, handle.id, enqueued_at)
                if handle.created
                else _existing_result(task, handle.id)
                for call, handle in zip(calls, handles, strict=True)
            ]
            self._send_enqueued(compress(results, (handle.created for handle in handles)))
        return results

    def _send_enqueued(self, results: Iterable[TaskResult[..., Any]]) -> None:
        send_signal("task_enqueued", type(self), *results)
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

    @shared_exceptions()
    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        """Return the result of a task that was enqueued on this backend.

        Raises:
            TaskResultDoesNotExist: The id is unknown, the job has been deleted after its retention
                period, or the task no longer exists in the code.
        """
        if (parts := RESULT_ID.fullmatch(str(result_id))) is None:
            raise TaskResultDoesNotExist(result_id)
        job_id = int(parts[1])
        result = find_result(job_id, result_id=parts[0])
        if result.backend != self.alias:
            raise TaskResultDoesNotExist(result_id)
        if not result.is_finished:
            note_unfinished(job_id)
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
    except (*UNREADABLE, TaskResultDoesNotExist):
        # The work is enqueued, so the caller must not fail.
        pass
    return _read_briefly(task, job_id)


def _read_briefly(task: Task[..., Any], job_id: int) -> TaskResult[..., Any]:
    """Return what a producer's role can read of a task's result."""
    # Backends are created at import time, before the models are loaded.
    from ..models import ActiveJob, CompletedJob  # noqa: PLC0415

    columns = "status", f"meta__{RESULT_TOKEN}"
    row: Any = ActiveJob.objects.filter(pk=job_id).values_list(*columns, "created_at").first()
    if row is None:
        finished: Any = CompletedJob.objects.filter(pk=job_id).values_list(*columns).first()
        # A refresh will show how it has ended.
        row = JobStatus.RUNNING, finished and finished[1], None
    status, token, created_at = row
    task_status = (
        TaskResultStatus.RUNNING if status == JobStatus.RUNNING else TaskResultStatus.READY
    )
    return new_result(task, format_result_id(job_id, token), task_status, created_at, {})
