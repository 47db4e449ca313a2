"""Purge a Celery task without leaving its result, its chain or its chord waiting forever.

A task's *hook* is the job, named ``SETTLE``, that tells Celery that the task was cancelled or is
dead. Until then, the task is *unsettled*. The usual hook reads the task's row, which a purge
deletes. So the purge enqueues a new hook, whose argument is the task's *outline*: the ids and
names of the tasks that wait for it.
"""

from __future__ import annotations

import json
from contextlib import suppress
from importlib import import_module
from typing import Any

from django.db.models import QuerySet

from ...conf import get_connection
from ...definitions.definition import JobDefinition
from ...exceptions import EnqueueError
from ...models import ActiveJob, CompletedJob
from ...parsing.tenants import mark_key_unknown
from ...producer.enqueueing import new_job
from ...producer.inserting import insert_jobs
from ...producer.options import EnqueueOptions
from ...schema.job_meta import TASK_ID
from ...states import SETTLE, SETTLE_QUEUE, JobStatus
from ...store.execute import JobId
from ...store.gates.hooks import find_hook_jobs
from .erased_tasks import task_outline


class _HookDefinition(JobDefinition):
    """A stand-in for the hook's definition, which is only used to enqueue it."""

    __slots__ = ()

    # Treat it like a Celery task, because an outline can be as large as a task's message.
    is_foreign = True


def _never_called(*, outline: str) -> None:
    raise EnqueueError("This definition is only for enqueueing the hook.")


def prepare_purge(ids: list[JobId]) -> list[JobId]:
    """Lock the tasks whose end hasn't been reported to Celery, and enqueue a hook for each.

    Return the jobs that the caller must purge in this transaction: all except the tasks that are
    running or locked, or whose hook is running or locked.
    """
    # A task is unsettled if it is unfinished, or if its hook is.
    tasks = ActiveJob.objects.filter(pk__in=ids, meta__has_key=TASK_ID)
    unsettled = _read_ids(tasks)
    locked = _lock(tasks) if unsettled else []
    task_id_by_hook = find_hook_jobs(get_connection(), ids)
    hooks = ActiveJob.objects.filter(pk__in=list(task_id_by_hook), job_name=SETTLE)
    unsettled |= {task_id_by_hook[hook_id] for hook_id in _read_ids(hooks)}
    # Lock the hooks that are already enqueued, and their finished tasks. A locked hook can't start
    # before the commit, and then finds no task and does nothing. So only the new hook tells
    # Celery.
    finished_ids = [task_id_by_hook[hook.pk] for hook in _lock(hooks)]
    locked += _lock(CompletedJob.objects.filter(pk__in=finished_ids))
    if locked:
        _enqueue_hooks(locked)
    busy = unsettled - {job.pk for job in locked}
    return [job_id for job_id in ids if job_id not in busy]


def _read_ids(jobs: QuerySet[Any]) -> set[JobId]:
    return set(jobs.values_list("pk", flat=True))


def _lock(jobs: QuerySet[Any]) -> list[Any]:
    """Lock and return the jobs, except those that are running or already locked."""
    return list(jobs.exclude(status=JobStatus.RUNNING).select_for_update(skip_locked=True))


def _enqueue_hooks(tasks: list[ActiveJob | CompletedJob]) -> None:
    hook = _HookDefinition(name=SETTLE, function=_never_called, queue=SETTLE_QUEUE)
    jobs = [
        new_job(
            hook,
            EnqueueOptions(tenant=mark_key_unknown(task.tenant_id)),
            {"outline": _encode(task)},
        )
        for task in tasks
        if task.status != JobStatus.COMPLETED
    ]
    # Insert them directly, like any hook: on the task's shard, and regardless of quotas.
    insert_jobs(get_connection(), jobs)


def _encode(task: ActiveJob | CompletedJob) -> str:
    """Return a task's outline, with the arguments of its errbacks if JSON can hold them."""
    with suppress(ImportError, TypeError, ValueError):
        outline = task_outline(task, allows_custom_serializers=True, with_errback_arguments=True)
        return str(import_module("kombu.utils.json").dumps(outline))
    return json.dumps(task_outline(task, allows_custom_serializers=True), default=str)
