"""Enqueue many calls of a task at once."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ..adapters.compat import Task, TaskResult
from ..adapters.task_objects import is_task
from ..parsing import short_repr
from .backend import PgJobsBackend


def enqueue_tasks(
    task: Task[..., Any], calls: Iterable[Mapping[str, Any] | tuple[Any, ...]]
) -> list[TaskResult[..., Any]]:
    """Enqueue a task many times in one bulk insert. After an error, none of them is enqueued.

    ``task_enqueued`` is sent for each new task, before the commit. On another backend, this calls
    the task's ``enqueue`` for each.

    Args:
        task: the task, with any options from ``using``.
        calls: the arguments of each call: a dict by name, or a tuple by position.

    Returns:
        The result of each call, in the same order.

    Raises:
        TypeError: this is no task, a call is no dict or tuple, or an argument isn't JSON.
        EnqueueError: as for ``enqueue``, or the tasks belong on different shards.
    """
    if not is_task(task):
        raise TypeError(f"enqueue_tasks() takes a task, not {short_repr(task)}.")
    backend = task.get_backend()
    pairs = list(map(_split_call, calls))
    if isinstance(backend, PgJobsBackend):
        return backend.enqueue_many(task, pairs)
    return [task.enqueue(*args, **kwargs) for args, kwargs in pairs]


def _split_call(call: object) -> tuple[Sequence[Any], Mapping[str, Any]]:
    if isinstance(call, tuple):
        return call, {}
    if isinstance(call, Mapping) and all(isinstance(name, str) for name in call):
        return (), call
    raise TypeError(f"Each call must be a tuple, or a dict by name, not {short_repr(call)}.")
