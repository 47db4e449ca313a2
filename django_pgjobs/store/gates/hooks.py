"""Hooks: jobs that run when another job fails permanently. See enqueue_hook in the migration."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from ..execute import Executor, JobId, execute, fetch_values, run


@dataclass(frozen=True, slots=True, kw_only=True)
class DeclaredHook:
    """A job's ``on_failure`` hook. The fields after ``job_name`` describe the hook.

    Attributes:
        hook_name: the job to run on failure; None if there is no hook.
        arguments: the names of the arguments that the hook accepts; None if it accepts any.
        version: the version of the hook's arguments.
    """

    job_name: str
    hook_name: str | None = None
    arguments: tuple[str, ...] | None = None
    queue: str = ""
    priority: int = 0
    max_attempts: int = 1
    version: int = 1


def declare_hooks(connection: Executor, hooks: Iterable[DeclaredHook]) -> None:
    """Store the hooks declared in code."""
    ordered = sorted(hooks, key=lambda hook: hook.job_name)
    params = {
        "job_names": [hook.job_name for hook in ordered],
        "hook_names": [hook.hook_name for hook in ordered],
        "arguments": [
            None if hook.arguments is None else ",".join(hook.arguments) for hook in ordered
        ],
        "queues": [hook.queue for hook in ordered],
        "priorities": [hook.priority for hook in ordered],
        "max_attempts": [hook.max_attempts for hook in ordered],
        "versions": [hook.version for hook in ordered],
    }
    execute(connection, "finish/declare_hooks", params)


def declare_task_hooks(connection: Executor, ids: Iterable[JobId]) -> None:
    """Store the hook of Celery tasks for those of these jobs that no worker has declared."""
    execute(connection, "administer/declare_task_hooks", {"ids": list(ids)})


def mark_skipped_hooks(connection: Executor, ids: Iterable[JobId]) -> list[JobId]:
    """Lock jobs and mark them to end without hooks. The caller must cancel those returned."""
    marked = fetch_values(connection, "administer/mark_skipped_hooks", {"ids": list(ids)})
    return list(dict.fromkeys(marked))


def find_hook_jobs(connection: Executor, ids: Iterable[JobId]) -> dict[JobId, JobId]:
    """Map the id of each ``on_failure`` job of these jobs to the id of the job that failed."""
    rows = run(connection, "administer/find_hook_jobs", {"ids": list(ids)})
    return {row[0]: row[1] for row in rows}


def withdraw_hooks(connection: Executor, ids: Iterable[JobId]) -> list[JobId]:
    """Lock the hooks of redriven jobs that aren't under way, for the caller to cancel."""
    return fetch_values(connection, "administer/withdraw_hooks", {"ids": list(ids)})


def find_awaited_hooks(connection: Executor, ids: Iterable[JobId]) -> dict[JobId, JobId]:
    """Map claimed jobs to an unfinished hook of an earlier job that had their key."""
    rows = run(connection, "gates/find_awaited_hooks", {"ids": list(ids)})
    return {row[0]: row[1] for row in rows}
