"""Backend class for the setting ``TASKS`` of Django's tasks framework."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, cast

from django.apps import apps
from django.core.checks import CheckMessage, Error
from django.db import connections, transaction
from psycopg.pq import TransactionStatus

from ..compat import (
    BaseTaskBackend,
    InvalidTask,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
    task_enqueued,
)
from ..conf import get_settings
from ..definitions.definition import JobDefinition, queue_problems
from ..definitions.registry import registry
from ..exceptions import DeclarationError
from ..producer.enqueueing import insert_one, new_job
from ..producer.options import EnqueueOptions, as_stored
from ..producer.quotas import check_quotas
from ..producer.routing import on_common_shard
from ..store.enqueue import InsertedJob, NewJob
from .jobs import define_job, run
from .results import as_json, find_result, new_result
from .tasks import POLICIES, PgJobsTask, find_task


class PgJobsBackend(BaseTaskBackend):
    """Enqueues tasks as jobs, in the caller's transaction.

    Backends are made while modules are imported, when there are no models yet, and anew in each
    thread. So nothing of importance is kept here.
    """

    task_class = PgJobsTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def validate_task(self, task: Task[..., Any]) -> None:
        """Refuse a task that cannot be a job; else let workers of this process know it.

        Raises:
            InvalidTask: the task, or an option of the backend, makes no sense.
        """
        super().validate_task(task)
        self.define(task)

    def define(self, task: Task[..., Any]) -> JobDefinition:
        """Return the definition of the jobs that carry ``task``.

        Raises:
            InvalidTask: a policy of the task, or of the backend, makes no sense.
        """
        for problem in self._problems:
            raise InvalidTask(problem)
        try:
            return define_job(task, self.options)
        except DeclarationError as error:
            raise InvalidTask(str(error)) from error

    def enqueue(  # type: ignore[override]
        self, task: Task[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> TaskResult[..., Any]:
        """Enqueue a job in the transaction that is open on its database or shard.

        Raises:
            InvalidTask: the task cannot be a job, or no worker could find it.
            TypeError: JSON has no form for an argument. Nothing was written.
            EnqueueError: as for any job.
            TransactionManagementError: a receiver of ``task_enqueued`` has broken the transaction.
        """
        self.validate_task(task)
        arguments = {"args": as_json(list(args)), "kwargs": as_json(kwargs)}
        job = self._row(task, arguments)
        with on_common_shard([job]):
            return self._write(task, job, arguments)

    def _write(
        self, task: Task[..., Any], job: NewJob, arguments: dict[str, Any]
    ) -> TaskResult[..., Any]:
        connection = connections[get_settings().database]
        # Outside the block, which has no savepoint: a refusal must not spoil the transaction.
        if get_settings().quotas:
            check_quotas([job])
        # One transaction with what receivers write. No worker begins before they have been called.
        with transaction.atomic(using=connection.alias, savepoint=False):
            # It has no key that could be taken.
            inserted = cast(InsertedJob, insert_one(job))
            result = new_result(
                task,
                inserted.id,
                TaskResultStatus.READY,
                as_stored(inserted.created_at),
                arguments,
            )
            task_enqueued.send_robust(type(self), task_result=result)
            if connection.connection.info.transaction_status == TransactionStatus.INERROR:
                # PostgreSQL would roll back at the commit, and nobody would hear of it.
                raise transaction.TransactionManagementError(
                    "The task was not enqueued: a receiver of task_enqueued has made a query that "
                    "failed, and with it the transaction. Wrap such queries in "
                    "transaction.atomic()."
                )
        return result

    def _row(self, task: Task[..., Any], arguments: dict[str, Any]) -> NewJob:
        definition = self.define(task)
        if find_task(definition.name) is None:
            raise InvalidTask(
                f"A worker finds a task by its path, but at {task.module_path} there is none. "
                "Give the variable that holds the task the name of its function."
            )
        options = EnqueueOptions(
            queue=task.queue_name, priority=int(task.priority), at=task.run_after
        )
        run_after = task.run_after and task.run_after.isoformat()
        return new_job(definition, options, arguments, {"run_after": run_after})

    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        """Return the result of a task that was enqueued on this backend.

        Raises:
            TaskResultDoesNotExist: there is none, its retention is over, or the task is gone.
        """
        try:
            result = find_result(int(result_id))
        except (TypeError, ValueError):
            raise TaskResultDoesNotExist(result_id) from None
        if result.backend != self.alias:
            raise TaskResultDoesNotExist(result_id)
        return result

    def check(self, **kwargs: Any) -> list[CheckMessage]:
        """Report what is wrong with the entry of this backend in ``TASKS``."""
        problems: list[CheckMessage] = [
            Error(problem, id="pgjobs.E005") for problem in self._problems
        ]
        if not apps.is_installed("django_pgjobs"):
            problems.append(
                Error(
                    f"TASKS[{self.alias!r}] needs the tables of django_pgjobs.",
                    hint="Add 'django_pgjobs' to INSTALLED_APPS.",
                    id="pgjobs.E006",
                )
            )
        return problems

    @cached_property
    def _problems(self) -> list[str]:
        problems = [
            f"There is no option {option!r}. Known: {', '.join(POLICIES)}."
            for option in self.options
            if option not in POLICIES
        ]
        problems += [problem for queue in self.queues for problem in queue_problems(queue)]
        if not problems:
            try:
                JobDefinition(name="OPTIONS", function=run, **self.options)
            except DeclarationError as error:
                problems.append(str(error))
        return [f"TASKS[{self.alias!r}]: {problem}" for problem in problems]


def find_definition(job_name: str) -> JobDefinition | None:
    """Return the definition of the jobs that carry a task, which this may have to import."""
    task = find_task(job_name)
    if task is not None and isinstance(backend := task.get_backend(), PgJobsBackend):
        backend.define(task)
    return registry.find(job_name)


registry.finder = find_definition
