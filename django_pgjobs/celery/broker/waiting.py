"""Raise where ``get()`` would wait forever, for a task whose transaction is still open."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache, wraps
from typing import Any

from celery.result import AsyncResult, ResultSet
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError

from ...conf import get_shards
from ..connections import is_in_test


class _Uncommitted(str):
    """A task's id among the callbacks of on_commit(), which a commit or rollback discards."""

    __slots__ = ()

    def __call__(self) -> None:
        """Do nothing."""


def note_sent(connection: BaseDatabaseWrapper, task_id: str) -> None:
    """Remember a task until the transaction that has sent it ends."""
    if not connection.in_atomic_block:
        return
    if is_in_test(connection):
        # Not with on_commit(), whose callbacks a test may count.
        vars(connection.atomic_blocks[0]).setdefault("pgjobs_tasks", set()).add(task_id)
    else:
        connection.on_commit(_Uncommitted(task_id))


def _list_uncommitted() -> Iterator[str]:
    for alias in get_shards():
        connection = connections[alias]
        if connection.in_atomic_block:
            yield from (one[1] for one in connection.run_on_commit if type(one[1]) is _Uncommitted)
            if is_in_test(connection):
                yield from getattr(connection.atomic_blocks[0], "pgjobs_tasks", ())


def _list_ids(result: Any) -> Iterator[str]:
    """Yield the ids of a result, of its members, and of the results that come before it."""
    while result is not None:
        yield getattr(result, "id", "")
        # Not the members of a generator, which iterating would send.
        if isinstance(members := getattr(result, "results", None), list | tuple):
            for member in members:
                yield from _list_ids(member)
        result = getattr(result, "parent", None)


def _guarded(wait: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(wait)
    def guarded(self: Any, *args: Any, **kwargs: Any) -> Any:
        uncommitted = set(_list_uncommitted())
        if uncommitted and not uncommitted.isdisjoint(_list_ids(self)) and not self.ready():
            raise TransactionManagementError(
                "The task starts when the open transaction commits, so get() would wait forever. "
                "Wait after the commit, or list the task in "
                "broker_transport_options['immediate_tasks']. In a TestCase, call run_jobs()."
            )
        return wait(self, *args, **kwargs)

    return guarded


@cache
def guard_results() -> None:
    """Make Celery's results check for such a task before they wait."""
    AsyncResult.get = AsyncResult.wait = _guarded(AsyncResult.get)
    ResultSet.join = _guarded(ResultSet.join)
    ResultSet.join_native = _guarded(ResultSet.join_native)
