"""Read-only transactions, statement timeouts and time bounds for monitoring queries."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any, TypeVar, cast

import psycopg
from django.db import DatabaseError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.errors import InFailedSqlTransaction, QueryCanceled
from psycopg.pq import TransactionStatus

from ..connections.bounded import BoundedConnection
from ..connections.stateless import SET_SNAPSHOT, StatelessConnection
from ..execute import Executor, execute_alone, open_transaction, run
from ..maintenance.upkeep import read_clock

T = TypeVar("T")


@contextmanager
def read_only(connection: Executor) -> Iterator[None]:
    """Run a block in one read-only transaction, so that its queries share a snapshot.

    If the caller already has a transaction open, the block joins it and changes nothing about it.
    """
    if _is_in_transaction(connection):
        yield
    elif isinstance(connection, StatelessConnection):
        with connection.snapshot():
            yield
    else:
        with open_transaction(connection):
            execute_alone(connection, SET_SNAPSHOT)
            if isinstance(connection, BoundedConnection):
                # Its generic plans would lock every partition, whatever a query's time bounds.
                connection.execute("SET LOCAL plan_cache_mode = force_custom_plan")
            yield


def read_now(connection: Executor) -> datetime:
    """Return the server's time in UTC, to compute a time bound for a query on the history.

    The planner prunes partitions by a parameter, but not by ``now()``, and planning for months of
    partitions takes ten times as long as the query.
    """
    return read_clock(connection).now.astimezone(UTC)


def limit_run_time(connection: Executor, *, timeout: str, may_scan: bool = False) -> None:
    """Set statement_timeout for this transaction. See sql/observe/limit_run_time.sql."""
    run(connection, "observe/limit_run_time", {"timeout": timeout, "may_scan": may_scan})


def read_in_time(
    wrapper: BaseDatabaseWrapper, read: Callable[[], T], *, timeout: str, may_scan: bool = False
) -> T | None:
    """Call ``read`` under ``read_only`` and ``limit_run_time``; return None on a timeout."""
    try:
        # The savepoint protects the caller's transaction from a timeout and from our settings.
        with read_only(wrapper), transaction.atomic(using=wrapper.alias):
            limit_run_time(wrapper, timeout=timeout, may_scan=may_scan)
            found = read()
            transaction.set_rollback(True, using=wrapper.alias)
            return found
    except DatabaseError as error:
        if _is_timeout(error):
            return None
        raise


def _is_timeout(error: BaseException) -> bool:
    cause = error.__cause__
    # django-silk explains even a query that has failed, which raises a second error.
    if isinstance(cause, InFailedSqlTransaction) and cause.__context__:
        return _is_timeout(cause.__context__)
    return isinstance(cause, QueryCanceled)


def _is_in_transaction(connection: Executor) -> bool:
    if isinstance(connection, BaseDatabaseWrapper):
        return not connection.get_autocommit()
    raw = cast("psycopg.Connection[Any]", connection)
    return not raw.autocommit or raw.info.transaction_status != TransactionStatus.IDLE
