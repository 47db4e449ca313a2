"""Choose the database connection that sends a Celery task, or stores a result or a chord.

Ordinarily, ``delay()`` uses Django's connection. So the send *joins* the caller's transaction: it
commits or rolls back with it. That is ``connection_for_send``. A result is stored outside that
transaction, as in any other result backend. That is ``connection_outside_transaction``.

Inside a task, both prefer a *clean* connection, a separate one that runs only our statements (see
connections.py). The task's *body*, its own function, can leave Django's connection in any state:
closed by the server, busy, in a transaction, or with another search_path or role. We don't repair
that, because Celery callbacks such as ``on_success()`` may still need that state. So there, we
use Django's connection only to join a transaction that the task's code will end.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Final, NamedTuple

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import Atomic
from psycopg.pq import TransactionStatus

from ..conf import get_shards
from ..definitions.attempts.context import JobContext, claimed_meta, running_job
from ..definitions.attempts.persistence import is_in_transaction
from ..producer.guards.mistakes import is_test_run
from .connections import clean_connection, has_kept_connections, is_in_test, is_sender_thread
from .messages import find_task_id

#: The attribute of Django's connection that holds the clean connection its thread has borrowed.
_BORROWED: Final = "pgjobs_borrowed"

_OPEN_STATUSES: Final = {TransactionStatus.INTRANS, TransactionStatus.INERROR}


class _ReturnedTask(NamedTuple):
    """A task whose body has ended, and the ``atomic()`` blocks that it has left open."""

    context: JobContext
    blocks: list[Atomic]


_last_return: Final[ContextVar[_ReturnedTask | None]] = ContextVar(
    "pgjobs_celery_return", default=None
)


def note_body_ended() -> None:
    """Note that the running task's body has ended, and won't commit what it has left open."""
    if (context := running_job()) is not None:
        blocks = [block for alias in get_shards() for block in connections[alias].atomic_blocks]
        _last_return.set(_ReturnedTask(context, blocks))


def has_body_ended() -> bool:
    """Return whether the running task's body has ended."""
    return _find_returned_task() is not None


def joined_connection(alias: str) -> BaseDatabaseWrapper | None:
    """Return the connection whose transaction a send joins, or None if it commits at once."""
    django_connection = connections[alias]
    # If this thread has borrowed a clean connection, join that. This sends a chord's callback in
    # the transaction that counts the chord's last member.
    borrowed: BaseDatabaseWrapper | None = getattr(django_connection, _BORROWED, None)
    if borrowed is not None:
        return borrowed
    if (returned := _find_returned_task()) is None:
        return django_connection if _has_transaction(django_connection) else None
    # The body has ended, so nothing will commit the blocks that it left open. Join only a
    # transaction that was opened since, by a callback such as on_success().
    # commit_on_exit is False if autocommit was off when the outermost atomic() began.
    will_commit = django_connection.in_atomic_block and django_connection.commit_on_exit
    if will_commit and django_connection.atomic_blocks[0] not in returned.blocks:
        return django_connection
    return None


def joins_transaction() -> bool:
    """Return whether a send would join a transaction on any shard."""
    return any(map(joined_connection, get_shards()))


def connection_for_send(alias: str) -> AbstractContextManager[BaseDatabaseWrapper]:
    """Lend the connection for a write that belongs to the caller's transaction, if it has one."""
    if (joined := joined_connection(alias)) is not None:
        return nullcontext(joined)
    django_connection = connections[alias]
    # There is no transaction to join.
    if _is_in_task():
        return connection_outside_transaction(alias)
    # Don't open Django's connection in a thread that has a clean one to use instead.
    is_unopened = django_connection.connection is None
    if is_unopened and (has_kept_connections() or is_sender_thread()):
        return connection_outside_transaction(alias)
    # Otherwise use the caller's connection, because row-level security may depend on its session.
    return nullcontext(django_connection)


@contextmanager
def connection_outside_transaction(alias: str) -> Iterator[BaseDatabaseWrapper]:
    """Lend a connection that isn't in the caller's transaction, unless that is a TestCase's."""
    django_connection = connections[alias]
    if (borrowed := getattr(django_connection, _BORROWED, None)) is not None:
        yield borrowed
    elif _may_use_django_connection(django_connection):
        yield django_connection
    else:
        with clean_connection(alias) as clean:
            # Connect before any as_django_connection(): connecting runs the project's receivers of
            # connection_created, which must see Django's own connection.
            clean.ensure_connection()
            try:
                setattr(django_connection, _BORROWED, clean)
                yield clean
            finally:
                setattr(django_connection, _BORROWED, None)


@contextmanager
def as_django_connection(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Make a connection the one that Django returns for its alias.

    The project's code must see Django's own, on which it may keep state such as a tenant.
    """
    previous = connections[connection.alias]
    try:
        connections[connection.alias] = connection
        yield
    finally:
        connections[connection.alias] = previous


def _may_use_django_connection(django_connection: BaseDatabaseWrapper) -> bool:
    """Return whether Django's own connection will do for ``connection_outside_transaction``."""
    if is_in_test(django_connection):
        return True
    # Not if it is in a transaction, if this thread keeps clean connections open anyway, or if a
    # task's body has ended and may have left it in any state.
    if _has_transaction(django_connection) or has_kept_connections() or has_body_ended():
        return False
    # Use it in tests, where the runner has to see the queries to count or to forbid them.
    # Elsewhere, use it only if it is already open and no task can have changed its state.
    return is_test_run() or (django_connection.connection is not None and not _is_in_task())


def _has_transaction(connection: BaseDatabaseWrapper) -> bool:
    """Like ``is_in_transaction``, and also after a ``BEGIN`` that Django doesn't know of."""
    session = connection.connection
    is_open = session is not None and session.info.transaction_status in _OPEN_STATUSES
    return is_open or is_in_transaction(connection)


def _is_in_task() -> bool:
    context = running_job()
    return context is not None and find_task_id(claimed_meta(context)) is not None


def _find_returned_task() -> _ReturnedTask | None:
    """Return what ``note_body_ended`` has recorded, if that is about the running job."""
    last = _last_return.get()
    return last if last is not None and last.context is running_job() else None
