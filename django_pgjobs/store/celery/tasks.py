"""Celery tasks: acknowledge them, revoke them, and find their jobs.

A Celery task is stored as a job. Its *stamps* are Celery's labels, by which several tasks can be
revoked at once. A revocation is stored under a task id or the hash of a stamp, and may be recorded
before the task's job exists.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from typing import Any, Final, NamedTuple

from ..enqueue import NewJob
from ..execute import Executor, JobId, execute, fetch_value, fetch_values, run

#: How long a revocation applies to tasks that are sent later, such as the next steps of a chain.
REVOCATION_LIFETIME: Final = timedelta(days=7)


class ClaimedTask(NamedTuple):
    """An attempt of a task's job. ``stamps`` has the keys of the task's stamps, if it has any."""

    id: int
    fence_token: int
    task_id: str
    stamps: list[str] | None


class TaskState(NamedTuple):
    """What has happened to a task since it was sent."""

    is_cancelled: bool
    is_redriven: bool
    is_revoked: bool


def check_task(connection: Executor, task: ClaimedTask) -> TaskState | None:
    """Return a task's state, or None if the lease is lost."""
    rows = run(connection, "celery_tasks/check_task", _task_params(task))
    return TaskState(*rows[0]) if rows else None


def acknowledge_task(connection: Executor, task: ClaimedTask) -> TaskState | None:
    """Like ``check_task``, and make this attempt the job's only one."""
    rows = run(connection, "celery_tasks/acknowledge_task", _task_params(task))
    return TaskState(*rows[0]) if rows else None


def _task_params(task: ClaimedTask) -> dict[str, Any]:
    return {**task._asdict(), "lifetime": REVOCATION_LIFETIME}


def save_retry(
    connection: Executor, job_id: int, fence_token: int, payload: str, delay: timedelta
) -> str | None:
    """Store a running task's retry. Return the payload that it replaces, or None if it can't."""
    params = {"id": job_id, "fence_token": fence_token, "payload": payload, "delay": delay}
    replaced: list[str] = fetch_values(connection, "celery_tasks/save_retry", params)
    return replaced[0] if replaced else None


def withdraw_retry(connection: Executor, job_id: int, fence_token: int, payload: str) -> bool:
    """Undo ``save_retry``. Return False if the lease is lost."""
    params = {"id": job_id, "fence_token": fence_token, "payload": payload}
    return bool(run(connection, "celery_tasks/withdraw_retry", params))


def revoke_tasks(connection: Executor, keys: Iterable[str]) -> None:
    """Record revocations of task ids or stamps."""
    execute(connection, "celery_tasks/revoke_tasks", {"keys": list(keys)})


def prune_revocations(connection: Executor, *, limit: int) -> None:
    """Delete expired revocations."""
    params = {"lifetime": REVOCATION_LIFETIME, "limit": limit}
    execute(connection, "celery_tasks/prune_revocations", params)


def find_sent_task(
    connection: Executor, task_id: str, job: NewJob, *, after_id: int, within: timedelta
) -> bool:
    """Return whether a task's job was committed, for a send whose response was lost.

    ``within`` is the longest time since the send began. ``after_id`` is the sender's own job,
    which may have the same task id, or 0.
    """
    task = {"task_id": task_id, "job_name": job.job_name, "queue": job.queue}
    params = {**task, "after_id": after_id, "within": within}
    return bool(run(connection, "celery_tasks/find_sent_task", params))


def read_transaction_id(connection: Executor) -> str | None:
    """Return the id of the open transaction, or None if it has written nothing."""
    transaction_id: str | None = fetch_value(connection, "celery_tasks/read_transaction_id", {})
    return transaction_id


def find_task_jobs(connection: Executor, task_ids: Iterable[str]) -> list[JobId]:
    """Return the unfinished jobs of tasks."""
    return fetch_values(connection, "celery_tasks/find_task_jobs", {"task_ids": list(task_ids)})


def was_cancelled_by_erasure(connection: Executor, job_id: JobId) -> bool:
    """Return whether an erasure ended a job."""
    return bool(fetch_value(connection, "celery_tasks/was_cancelled_by_erasure", {"id": job_id}))


def is_task_next(connection: Executor, queue: str) -> bool | None:
    """Return whether a task is at the front of a queue; None if the queue is empty or paused."""
    is_next: bool | None = fetch_value(connection, "celery_tasks/is_task_next", {"queue": queue})
    return is_next


def list_unserved_queues(connection: Executor, *, unresponsive_after: timedelta) -> list[str]:
    """Return the queues that have pending jobs, and that no live worker serves."""
    params = {"unresponsive_after": unresponsive_after}
    return fetch_values(connection, "celery_tasks/list_unserved_queues", params)
