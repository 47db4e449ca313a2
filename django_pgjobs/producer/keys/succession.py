"""What becomes of the parents, children and dependents of a superseded job.

A job that supersedes another with the same unique key is its *successor*, and takes its place:

- It inherits the old job's *parents*, which are the jobs that the old job waited for.
- The old job's *children*, which it has enqueued as a workflow, are cancelled.
- A new job that is told to wait for the old job waits for the successor instead.

A job's *duplicates* are the other jobs with its key, and a key's *holder* is the job that has it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from secrets import token_urlsafe
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

from ...conf import get_settings
from ...exceptions import InvalidOption
from ...handler.context import running_job
from ...handler.steps.withdrawals import own_and_workflow_ids
from ...store.execute import JobId
from ...store.gates.dependencies import Dependency, find_unfinished_parents
from ...store.keys.replacement import (
    find_cancelled,
    find_followers,
    find_successors,
    inherit_parents,
    list_parent_ids,
    lock_duplicates,
    wait_for_duplicates,
)
from ...store.keys.unique_keys import Duplicate, give_up_keys
from ...store.steps.children import (
    add_forwards,
    check_children,
    request_cancellation,
    schedule_sweeps,
)
from ..gates.after_commit import unblock_after_commit
from ..handles.enqueued import EnqueuedJob
from .duplicates import ever_started, in_progress
from .key_order import ContendedKeyError

#: How far to follow a job whose successors have been superseded in turn.
_SUCCESSORS_AT_MOST: Final = 1_000

#: Dependencies, by the ids of the job and its parent.
_DependenciesByIds = dict[tuple[JobId, int], Dependency]


def take_over_from_superseded(
    connection: BaseDatabaseWrapper, successor: EnqueuedJob, duplicates: Sequence[Duplicate]
) -> None:
    """Cancel the started duplicates' children. If the successor is new, give it their parents."""
    started_ids = [duplicate.id for duplicate in ever_started(duplicates)]
    running = running_job()
    if running is not None and running.id in started_ids:
        # A job that replaces itself asks for further work, so its dependents don't move.
        running._has_replaced_itself = True  # noqa: SLF001
    if not started_ids or _is_enqueued_by_any(started_ids):
        return
    _cancel_children(connection, started_ids, successor.id)
    if not successor.created:
        return
    parent_ids = set(list_parent_ids(connection, started_ids))
    if not parent_ids:
        return
    # Skip a parent that itself waits for one of the duplicates. It is going to wait for the
    # successor, so the successor can't also wait for it.
    unfinished_ids = [duplicate.id for duplicate in in_progress(duplicates)]
    waiting_parent_ids = find_followers(connection, parent_ids, [*unfinished_ids, successor.id])
    parent_ids -= set(waiting_parent_ids)
    gates = inherit_parents(connection, successor.id, started_ids, parent_ids)
    unblock_after_commit(gates)


def free_keys_of_cancelled_children(
    connection: BaseDatabaseWrapper, holders: Collection[JobId], *, may_wait: bool
) -> list[JobId]:
    """Release the keys of holders that are about to be cancelled with their workflows.

    Returns their ids. If the enqueue returned such a child as its duplicate, it would keep the
    child alive, with its old arguments.

    Raises:
        ContendedKeyError: one of them has finished, or is locked.
    """
    if not holders:
        return []
    ids = list(check_children(connection, holders))
    if ids:
        lock = wait_for_duplicates if may_wait else lock_duplicates
        if len(lock(connection, ids)) < len(ids):
            raise ContendedKeyError
        give_up_keys(connection, ids)
    return ids


def follow_successors(
    connection: BaseDatabaseWrapper, dependencies: Sequence[tuple[JobId, Dependency]]
) -> Sequence[tuple[JobId, Dependency]]:
    """Return new jobs' dependencies, with each superseded parent replaced by its successor.

    Raises:
        InvalidOption: a successor would have to both succeed and fail.
    """
    by_ids: _DependenciesByIds = {
        (job_id, dependency.parent_id): dependency for job_id, dependency in dependencies
    }
    parent_ids = {
        dependency.parent_id for _, dependency in dependencies if not dependency.is_batch
    }
    if parent_ids:
        parent_ids -= find_unfinished_parents(connection, parent_ids)
    # A successor may have been superseded in turn, so repeat until no dependency moves.
    for _ in range(_SUCCESSORS_AT_MOST):
        if not parent_ids:
            break
        cancelled = find_cancelled(connection, parent_ids)
        if not cancelled:
            break
        parent_ids = _move_to_successors(by_ids, find_successors(connection, cancelled))
    return [(job_id, dependency) for (job_id, _), dependency in by_ids.items()]


def _move_to_successors(by_ids: _DependenciesByIds, successors: Mapping[int, JobId]) -> set[int]:
    """Point the dependencies on superseded jobs at their successors. Return the new parents."""
    moved = []
    for job_id, parent_id in list(by_ids):
        # A job can wait only for older ones.
        if parent_id in successors and successors[parent_id] < job_id:
            dependency = by_ids.pop((job_id, parent_id))
            moved.append((job_id, replace(dependency, parent_id=successors[parent_id])))
    for job_id, dependency in moved:
        _add_dependency(by_ids, job_id, dependency)
    return {dependency.parent_id for _, dependency in moved}


def _add_dependency(by_ids: _DependenciesByIds, job_id: JobId, dependency: Dependency) -> None:
    """Add a dependency. If the job has that parent already, the stricter condition applies."""
    parent_id = dependency.parent_id
    existing = by_ids.get((job_id, parent_id), dependency)
    if {existing.wants, dependency.wants} == {"success", "failure"}:
        raise InvalidOption(
            f"A job can't wait for job {parent_id} both to succeed and to fail. That "
            "job has superseded another of the parents, so pass only one of them."
        )
    by_ids[job_id, parent_id] = existing.stricter(dependency)


def _is_enqueued_by_any(ids: Sequence[JobId]) -> bool:
    """Return whether this enqueue comes from one of these jobs, or from one of their children.

    The new job then continues their work, so it must not cancel it.
    """
    if (running := running_job()) is None:
        return False
    return any(job_id in ids for job_id in own_and_workflow_ids(running))


def _cancel_children(
    connection: BaseDatabaseWrapper, ids: Sequence[JobId], successor_id: JobId
) -> None:
    """Ask workers and maintenance to cancel the children, because a producer may not end jobs."""
    token = token_urlsafe(6)
    request_cancellation(connection, ids, token=token, tenants=None)
    schedule_sweeps(connection)
    if get_settings().shards:
        # Store the request here, to be forwarded to the other shards later. If it were written
        # there now, the caller's rollback wouldn't undo it.
        add_forwards(connection, ids, token=token, successor_id=successor_id)
