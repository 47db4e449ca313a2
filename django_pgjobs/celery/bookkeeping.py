"""Choose the database connection that sends a Celery task, or stores a result or a chord.

There are two kinds of write:

- ``delay()`` *joins* the caller's transaction: the send commits or rolls back with it. It uses
  ``connection_for_send``, which ordinarily lends Django's own connection.
- A result is stored outside that transaction, as in any other result backend. It uses
  ``connection_outside_transaction``. If Django's connection won't do, that borrows a *clean*
  connection: a separate one that runs only our statements (see connections.py).

Inside a task, Django's connection can't be trusted. The task's *body*, its own function, can leave
it in any state: closed by the server, busy, in a transaction, or with another search_path or role.
We don't repair that, because Celery callbacks such as ``on_success()`` may still need that state.
So inside a task, Django's connection is used only to join a transaction that the task's code will
end. All other writes go through a clean one.

For example, a body returns without ending its transaction, and Celery then sends the next step of
its chain. If that send joined the transaction, it would never commit. So the worker calls
``note_body_ended``, after which a send no longer joins what the body has left open.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final, NamedTuple

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import Atomic
from psycopg.pq import TransactionStatus

from ..adapters.django_tests import is_test_run
from ..conf import get_shards
from ..handler.context import JobContext, claimed_meta, running_job
from ..handler.persistence import is_in_transaction
from ..store.celery.tasks import read_transaction_id
from .connections import clean_connection, has_kept_connections, is_in_test, is_sender_thread
from .messages import find_task_id

#: The attribute of Django's connection that holds the clean connection its thread has borrowed.
_BORROWED_ATTRIBUTE: Final = "pgjobs_borrowed"

_IN_TRANSACTION_STATUSES: Final = {TransactionStatus.INTRANS, TransactionStatus.INERROR}


class _EndedBody(NamedTuple):
    """The job of a body that has ended, and the ``atomic()`` blocks that it has left open."""

    context: JobContext
    open_blocks: list[Atomic]


_last_ended_body: Final[ContextVar[_EndedBody | None]] = ContextVar(
    "pgjobs_celery_return", default=None
)


def note_body_ended() -> None:
    """Note that the running task's body has ended, and won't commit what it has left open."""
    if (context := running_job()) is not None:
        blocks = [block for alias in get_shards() for block in connections[alias].atomic_blocks]
        _last_ended_body.set(_EndedBody(context, blocks))


def has_body_ended() -> bool:
    """Return whether the running task's body has ended."""
    return _find_ended_body() is not None


def joined_connection(alias: str) -> BaseDatabaseWrapper | None:
    """Return the connection whose transaction a send joins, or None if it commits at once."""
    django_connection = connections[alias]
    # If this thread has borrowed a clean connection, join that. This sends a chord's callback in
    # the transaction that counts the chord's last member.
    borrowed: BaseDatabaseWrapper | None = getattr(django_connection, _BORROWED_ATTRIBUTE, None)
    if borrowed is not None:
        return borrowed
    ended_body = _find_ended_body()
    if ended_body is None:
        # The ordinary case: the caller is a view, for example, or a body that is still running.
        return django_connection if _has_transaction(django_connection) else None
    # The body has ended, so nothing will commit the blocks that it left open. Join only a
    # transaction that was opened since, by a callback such as on_success().
    if not django_connection.in_atomic_block:
        return None
    if not django_connection.commit_on_exit:
        # Autocommit was off when the outermost atomic() began, so that block won't commit.
        return None
    outermost_block = django_connection.atomic_blocks[0]
    return None if outermost_block in ended_body.open_blocks else django_connection


def joins_transaction() -> bool:
    """Return whether a send would join a transaction on any shard."""
    return any(map(joined_connection, get_shards()))


def connection_for_send(alias: str) -> AbstractContextManager[BaseDatabaseWrapper]:
    """Lend the connection for a write that belongs to the caller's transaction, if it has one."""
    if (joined := joined_connection(alias)) is not None:
        return nullcontext(joined)
    # There is no transaction to join, so the write commits at once on any connection.
    django_connection = connections[alias]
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
    """Lend a connection that isn't in the caller's transaction.

    Nested calls get the same connection. A TestCase is the exception: its writes stay in its
    transaction, so that they are rolled back after the test.
    """
    django_connection = connections[alias]
    if (borrowed := getattr(django_connection, _BORROWED_ATTRIBUTE, None)) is not None:
        yield borrowed
    elif _may_use_django_connection(django_connection):
        yield django_connection
    else:
        with clean_connection(alias) as clean:
            # Connect before any as_django_connection(): connecting runs the project's receivers of
            # connection_created, which must see Django's own connection.
            clean.ensure_connection()
            try:
                setattr(django_connection, _BORROWED_ATTRIBUTE, clean)
                yield clean
            finally:
                setattr(django_connection, _BORROWED_ATTRIBUTE, None)


@contextmanager
def as_django_connection(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Make ``connections[alias]`` return this connection, so that ``atomic()`` and so on use it.

    Don't run the project's code while a clean connection stands in. That code must see Django's
    own connection, on which it may keep state such as a tenant.
    """
    previous = connections[connection.alias]
    try:
        connections[connection.alias] = connection
        yield
    finally:
        connections[connection.alias] = previous


@dataclass(frozen=True, slots=True)
class UncommittedKeys:
    """Remembers what the open transaction has written, which other connections can't see yet.

    The keys are kept in an ``attribute`` of its connection. Django reports no rollback, so only
    the server can tell whether the transaction is the same.
    """

    attribute: str

    def add(self, connection: BaseDatabaseWrapper, keys: Iterable[str]) -> None:
        """Remember keys in a transaction that has written something."""
        current = read_transaction_id(connection)
        transaction_id, written_keys = getattr(connection, self.attribute, (None, set[str]()))
        if transaction_id != current:
            written_keys = set()
        written_keys.update(keys)
        setattr(connection, self.attribute, (current, written_keys))

    def has_any(self, connection: BaseDatabaseWrapper, keys: Iterable[str]) -> bool:
        """Return whether the open transaction has any of the keys. Unknown keys cost no query."""
        transaction_id, written_keys = getattr(connection, self.attribute, (None, set[str]()))
        if written_keys.isdisjoint(keys):
            return False
        return transaction_id == read_transaction_id(connection)


def _may_use_django_connection(django_connection: BaseDatabaseWrapper) -> bool:
    """Return whether Django's own connection will do for ``connection_outside_transaction``."""
    if is_in_test(django_connection):
        return True
    if _has_transaction(django_connection):
        return False
    if has_kept_connections():
        # This thread keeps a clean connection open anyway.
        return False
    if has_body_ended():
        # The body may have left Django's connection in any state.
        return False
    if is_test_run():
        # The test runner has to see the queries, to count or to forbid them.
        return True
    # Use it only if it is already open, and no task can have changed its state.
    return django_connection.connection is not None and not _is_in_task()


def _has_transaction(connection: BaseDatabaseWrapper) -> bool:
    """Like ``is_in_transaction``, and also after a ``BEGIN`` that Django doesn't know of."""
    session = connection.connection
    if session is not None and session.info.transaction_status in _IN_TRANSACTION_STATUSES:
        return True
    return is_in_transaction(connection)


def _is_in_task() -> bool:
    """Return whether a job is running in this context, and is a Celery task."""
    context = running_job()
    return context is not None and find_task_id(claimed_meta(context)) is not None


def _find_ended_body() -> _EndedBody | None:
    """Return what ``note_body_ended`` has recorded, if that is about the running job."""
    last = _last_ended_body.get()
    return last if last is not None and last.context is running_job() else None
