"""Revoke and purge Celery tasks.

To *revoke* is Celery's word for cancelling a task. A revocation is stored in a table on each
shard, where workers look before they start a task. A *stamp* is a header by which Celery marks
tasks, so that they can be revoked together.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from celery import states
from django.db import connections, router, transaction
from django.db.models import QuerySet

from ... import operations
from ...conf import first_shard, get_connection, get_settings, get_shards
from ...exceptions import OperationError
from ...models import ActiveJob
from ...operations import actions
from ...schema.job_meta import STAMPS, TASK_ID
from ...shards import ask_each
from ...states import JobStatus
from ...store.celery.bus import may_command
from ...store.celery.tasks import find_task_jobs, prune_revocations, revoke_tasks
from ...store.connections.roles import may_cancel
from .. import internals
from ..bookkeeping import joined_connection, joins_transaction
from ..connections import is_in_test
from ..messages import find_task_id, hash_stamps
from ..results import ResultBackend
from . import waiting
from .bus import bus_settings

#: How many jobs to cancel in one transaction.
_BATCH: Final = 1_000

#: Ends the worker id of a ``celery worker``.
CELERY_WORKER_SUFFIX: Final = ":celery"


def is_celery_worker(worker_id: str | None) -> bool:
    """Return whether a worker is Celery's own, which receives commands through the bus."""
    return (worker_id or "").endswith(CELERY_WORKER_SUFFIX)


def may_send_commands() -> bool:
    """Return whether this database role may send commands to Celery's own workers."""
    return may_command(connections[bus_settings().database])


def task_jobs() -> QuerySet[ActiveJob]:
    """Return the unfinished jobs of the current shard that are Celery tasks."""
    return ActiveJob.objects.filter(meta__has_key=TASK_ID)


def find_jobs(task_ids: list[str]) -> QuerySet[ActiveJob]:
    """Return the unfinished jobs of these tasks on the current shard."""
    ids = find_task_jobs(get_connection(), task_ids)
    return ActiveJob.objects.filter(pk__in=ids)


def revoke(app: Any, task_ids: list[str], *, terminate: bool) -> None:
    """Keep tasks from starting, including those that will be sent later."""

    def revoke_here() -> list[str]:
        _record_revocations(task_ids)
        return _stop_jobs(find_jobs(task_ids), terminate=terminate)

    running = {task_id for ids in ask_each(revoke_here).values() for task_id in ids}
    if app is None or not internals.stores_results(app.backend):
        return
    # True if the revocations were written in the caller's transaction. A TestCase's doesn't count,
    # because it never commits.
    may_roll_back = joins_transaction() and not is_in_test(connections[first_shard()])
    for task_id in sorted(set(task_ids) - running):
        # Store the state REVOKED for the tasks that haven't started. A task without a job would
        # otherwise look pending until it is sent, which may be never.
        if not _is_waiting(app.backend, task_id):
            continue
        # Store it now, unless a rollback could undo the revoke but not the stored state. In that
        # case, show it as revoked only to the caller, and store it after the commit.
        if terminate or not may_roll_back or _join_transaction(app.backend, task_id):
            app.backend.mark_as_revoked(task_id, reason="revoked")
        else:
            waiting.note_revoked(task_id)
            _mark_on_commit(app.backend, task_id)


def _is_waiting(backend: Any, task_id: str) -> bool:
    """Return whether Celery's result backend shows a task as yet to start or to be retried."""
    return backend.get_state(task_id) in {states.PENDING, states.RETRY}


def _mark_on_commit(backend: Any, task_id: str) -> None:
    """Store a task as revoked when ``atomic()`` commits.

    Without such a block, or with transactions on several shards, a worker stores it later.
    """

    def mark() -> None:
        if _is_waiting(backend, task_id):
            backend.mark_as_revoked(task_id, reason="revoked")

    connection, *others = filter(None, map(joined_connection, get_shards()))
    if connection.in_atomic_block and not others:
        connection.on_commit(mark, robust=True)


def _join_transaction(backend: Any, task_id: str) -> bool:
    """Have a task's state stored in the caller's transaction. Return whether the backend can."""
    if (connection := joined_connection(first_shard())) is None:
        return False
    if isinstance(backend, ResultBackend):
        backend.join_transaction(connection, task_id)
        return True
    # django-celery-results stores states in this model.
    model = getattr(backend, "TaskModel", None)
    return model is not None and router.db_for_write(model) == connection.alias


def revoke_stamped(stamps: Mapping[str, Any], *, terminate: bool) -> None:
    """Like ``revoke``, for the tasks that have any of these stamps."""
    hashes = hash_stamps(stamps)

    def revoke_here() -> None:
        _record_revocations(hashes)
        for stamp_hash in hashes:
            _stop_jobs(
                task_jobs().filter(meta__contains={STAMPS: [stamp_hash]}), terminate=terminate
            )

    ask_each(revoke_here)


def _record_revocations(keys: list[str]) -> None:
    connection = get_connection()
    revoke_tasks(connection, keys)
    # Each call can delete more than it adds, so the table needs no other upkeep.
    prune_revocations(connection, limit=len(keys) + _BATCH)


def _stop_jobs(jobs: QuerySet[ActiveJob], *, terminate: bool) -> list[str]:
    """Cancel the jobs that aren't running, and with ``terminate`` kill the others.

    Return the task ids of the jobs that were running.

    Raises:
        OperationError: A running job has to be killed, and this database role may not do that.
    """
    # Cancel the jobs if this database role may. Otherwise, the worker that claims a job finds the
    # revocation and cancels it.
    if may_cancel_jobs := may_cancel(get_connection()):
        _cancel(jobs.exclude(status=JobStatus.RUNNING), "The task was revoked.")
    running = list(jobs.filter(status=JobStatus.RUNNING).values_list("id", "meta"))
    if terminate:
        ids_to_kill = [job_id for job_id, _ in running]
        if ids_to_kill and may_send_commands():
            # Leave out the jobs that a celery worker runs. It gets the command itself, and sends
            # the signal that the caller has chosen.
            holders = jobs.filter(pk__in=ids_to_kill).values_list("id", "locked_by")
            ids_to_kill = [job_id for job_id, holder in holders if not is_celery_worker(holder)]
        if ids_to_kill and not may_cancel_jobs:
            raise OperationError(
                f"This database role can't terminate the running job {ids_to_kill[0]}. Omit "
                "terminate=True, or use a role with the privileges of pgjobs_roles --admin."
            )
        for job_id in ids_to_kill:
            operations.force_stop(job_id, reason="The task was revoked with terminate=True.")
    return [task_id for _, meta in running if (task_id := find_task_id(meta))]


def purge(queue: str) -> int:
    """Cancel a queue's tasks that are ready to run, and return their number."""
    jobs = task_jobs().filter(status=JobStatus.PENDING, queue_name=queue)
    return sum(ask_each(lambda: _cancel(jobs.all(), "The queue was purged.")).values())


def _cancel(jobs: QuerySet[ActiveJob], reason: str) -> int:
    """Cancel jobs under a lock, because cancelling one that was just claimed would kill it."""
    count = 0
    while True:
        with transaction.atomic(using=get_settings().database):
            locked = jobs.select_for_update(skip_locked=True).values_list("id", flat=True)
            if ids := list(locked[:_BATCH]):
                count += len(actions.cancel(None, ids, reason=reason).cancelled)
        if len(ids) < _BATCH:
            return count
