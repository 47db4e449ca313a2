"""Raise or warn where a caller would wait forever, for a task whose transaction is still open.

A task that is sent in a transaction can't start before the commit. So this module remembers the
ids of the tasks that the open transaction has sent, and patches Celery's result classes: waiting
for one of those tasks raises an error, and polling its state logs a warning.

It also remembers the tasks that the transaction has revoked, and shows them to the caller as
revoked. Some result backends learn of a revoke only after the commit.

Inside ``atomic()``, the ids are kept in Django's list of ``on_commit()`` callbacks. If autocommit
is turned off instead, they are kept in an ``UncommittedKeys``.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from functools import cache, lru_cache, wraps
from time import monotonic
from typing import Any, Final

from celery import states
from celery.exceptions import TaskRevokedError
from celery.result import AsyncResult, ResultSet
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError

from ...conf import get_shards
from ..bookkeeping import UncommittedKeys, joined_connection, joins_transaction
from ..connections import is_in_test

logger: Final = logging.getLogger("django_pgjobs")

_REMEDY: Final = (
    "Wait after the commit, or list the task in broker_transport_options['immediate_tasks']. "
    "In a TestCase, call run_jobs()."
)

#: A view may well read a state a few times. It is polling after this many reads, or seconds.
_POLLING_READS: Final = 10
_POLLING_SECONDS: Final = 1.0

#: The tasks that were sent, and those that were revoked, without autocommit.
_sent_without_autocommit: Final = UncommittedKeys("pgjobs_uncommitted_tasks")
_revoked_without_autocommit: Final = UncommittedKeys("pgjobs_uncommitted_revokes")


class _SentId(str):
    """A sent task's id. It poses as an on_commit() callback, so a commit or rollback drops it."""

    __slots__ = ()

    def __call__(self) -> None:
        """Do nothing."""


class _RevokedId(_SentId):
    """Like ``_SentId``, for the id of a revoked task."""

    __slots__ = ()


def note_sent(alias: str, task_id: str) -> None:
    """Remember a task until the transaction that has sent it ends."""
    if (connection := joined_connection(alias)) is None:
        return
    if not connection.in_atomic_block:
        _sent_without_autocommit.add(connection, [task_id])
    elif is_in_test(connection):
        # Keep the id on the test's outermost block, because a test may count on_commit()
        # callbacks.
        vars(connection.atomic_blocks[0]).setdefault("pgjobs_tasks", set()).add(task_id)
    else:
        connection.on_commit(_SentId(task_id))


def note_revoked(task_id: str) -> None:
    """Remember a task that stays pending until the transaction that has revoked it commits."""
    for connection in _connections_in_transaction():
        if connection.in_atomic_block:
            connection.on_commit(_RevokedId(task_id))
        else:
            _revoked_without_autocommit.add(connection, [task_id])


def _has_revoked(ids: Collection[str]) -> bool:
    """Return whether the caller's open transaction has revoked any of these tasks."""
    for connection in _connections_in_transaction():
        for callback in _callbacks(connection):
            if type(callback) is _RevokedId and callback in ids:
                return True
        if _revoked_without_autocommit.has_any(connection, ids):
            return True
    return False


def _callbacks(connection: BaseDatabaseWrapper) -> Iterator[Any]:
    """Yield the functions that were passed to ``on_commit()`` in the open transaction."""
    return (entry[1] for entry in connection.run_on_commit)


def _connections_in_transaction() -> Iterator[BaseDatabaseWrapper]:
    """Yield the connection of each shard on which a send would be part of a transaction."""
    return filter(None, map(joined_connection, get_shards()))


def _list_sent(connection: BaseDatabaseWrapper) -> Iterator[str]:
    """Yield the ids of the tasks that were sent in a connection's open ``atomic()`` block."""
    if connection.in_atomic_block:
        yield from (callback for callback in _callbacks(connection) if type(callback) is _SentId)
        if is_in_test(connection):
            yield from getattr(connection.atomic_blocks[0], "pgjobs_tasks", ())


def _awaits_commit(result: Any) -> bool:
    """Return whether a Celery result depends on a task that the open transaction has sent."""
    for connection in _connections_in_transaction():
        ids = set(_list_ids(result))
        if not ids.isdisjoint(_list_sent(connection)):
            return True
        if _sent_without_autocommit.has_any(connection, ids):
            return True
    return False


def _list_ids(result: Any) -> Iterator[str]:
    """Yield the ids of a result, of its members, and of the results that come before it."""
    while result is not None:
        yield getattr(result, "id", "")
        # Skip members that come from a generator, because iterating over it would send them.
        if isinstance(members := getattr(result, "results", None), list | tuple):
            for member in members:
                yield from _list_ids(member)
        result = getattr(result, "parent", None)


def _guard_wait(wait: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a method that waits for a result, so that it raises instead of waiting forever."""

    @wraps(wait)
    def guarded(self: Any, *args: Any, **kwargs: Any) -> Any:
        if isinstance(self, AsyncResult) and _has_revoked([self.id]):
            return _get_revoked(*args, **kwargs)
        if _awaits_commit(self) and not self.ready():
            raise TransactionManagementError(
                "The task starts when the open transaction commits, so get() would wait forever. "
                + _REMEDY
            )
        return wait(self, *args, **kwargs)

    return guarded


def _get_revoked(timeout: Any = None, propagate: bool = True, *_: Any, **__: Any) -> Any:
    """Do what ``AsyncResult.get`` does for a revoked task: raise or return the error."""
    error = TaskRevokedError("revoked")
    if propagate:
        raise error
    return error


def _unless_revoked(join_native: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a group's ``join_native``, which reads the results straight from the backend.

    The backend doesn't know of an uncommitted revoke yet. So after one, call ``join`` instead,
    which asks each member.
    """

    @wraps(join_native)
    def join(self: Any, *args: Any, **kwargs: Any) -> Any:
        if joins_transaction() and _has_revoked(set(_list_ids(self))):
            # join() refuses this callback.
            kwargs.pop("on_message", None)
            return self.join(*args, **kwargs)
        return join_native(self, *args, **kwargs)

    return join


@dataclass(slots=True)
class _Polls:
    """The reads of an unfinished task's state inside transactions."""

    since: float
    count: int = 0
    has_warned: bool = False


@lru_cache(maxsize=4096)
def _get_polls(task_id: str) -> _Polls:
    return _Polls(monotonic())


def _note_poll(result: Any) -> None:
    """Warn once. Raising would break a view that polls for a while and then gives up."""
    polls = _get_polls(result.id)
    polls.count += 1
    is_polling = polls.count >= _POLLING_READS or monotonic() - polls.since >= _POLLING_SECONDS
    if is_polling and not polls.has_warned and _awaits_commit(result):
        polls.has_warned = True
        logger.warning(
            "The task %s is being polled, but can't be ready before the open transaction "
            "commits. %s",
            result.id,
            _REMEDY,
        )


def _watch_state(state: property) -> property:
    """Wrap ``AsyncResult.state`` to show uncommitted revokes, and to warn of futile polling."""

    def watched(self: Any) -> Any:
        task_state = state.__get__(self)
        if task_state not in states.READY_STATES and _has_revoked([self.id]):
            return states.REVOKED
        if task_state == states.PENDING and joins_transaction():
            _note_poll(self)
        return task_state

    return property(watched, doc=state.__doc__)


@cache
def guard_results() -> None:
    """Patch Celery's results to check for an uncommitted send or revoke on each wait or poll."""
    AsyncResult.get = AsyncResult.wait = _guard_wait(AsyncResult.get)
    AsyncResult.state = AsyncResult.status = _watch_state(AsyncResult.state)
    ResultSet.join = _guard_wait(ResultSet.join)
    ResultSet.join_native = _guard_wait(_unless_revoked(ResultSet.join_native))
