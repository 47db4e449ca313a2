"""Facts about the server, such as table sizes and limits, and the transactions that read them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final, Literal, TypeVar

from django.db import DatabaseError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.errors import InFailedSqlTransaction, QueryCanceled

from ..connections.bounded import BoundedConnection
from ..connections.stateless import SET_SNAPSHOT, StatelessConnection
from ..execute import (
    Executor,
    JobId,
    execute_alone,
    fetch_rows,
    fetch_value,
    fetch_values,
    is_in_transaction,
    open_transaction,
    run,
)
from ..maintenance.upkeep import read_clock

ServerMode = Literal["writable", "read_only", "standby"]

#: If the clock is set back by less than this, the stall is over before anyone could react.
_LEAST_JUMP: Final = timedelta(seconds=10)

_SAMPLED: Final = 200


T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class TableSize:
    """The size of a table or of a history partition."""

    name: str
    pages: int


@dataclass(frozen=True, slots=True)
class ConnectionLimit:
    """The connection limit of the server, the database or the role, and how much is in use."""

    holder: str
    allowed: int
    in_use: int


@dataclass(frozen=True, slots=True)
class SchemaOwner:
    """The schema of the tables, and the role that owns them."""

    schema: str
    owner: str
    is_superuser: bool
    bypasses_policies: bool
    migrations_schema: str | None


@dataclass(frozen=True, slots=True)
class ClockStall:
    """A schedule, or with ``job_id`` the jobs of one name, waiting for the clock to catch up."""

    name: str
    job_id: JobId | None
    until: datetime


def read_schema_owner(connection: Executor) -> SchemaOwner | None:
    """Return the schema and owner of the tables."""
    owners = fetch_rows(connection, "observe/read_schema_owner", {}, SchemaOwner)
    return owners[0] if owners else None


def read_table_sizes(connection: Executor) -> list[TableSize]:
    """Return the sizes of the job tables."""
    return fetch_rows(connection, "observe/read_table_sizes", {}, TableSize)


def read_connection_limits(connection: Executor) -> list[ConnectionLimit]:
    """Return the connection limits."""
    return fetch_rows(connection, "observe/read_connection_limits", {}, ConnectionLimit)


def can_reset_session(connection: Executor, *, pid: int) -> bool:
    """Return whether DISCARD ALL would return a new session to its present state."""
    return bool(fetch_value(connection, "observe/can_reset_session", {"pid": pid}))


def read_statement_timeout(connection: Executor) -> int:
    """Return the session's timeout in ms."""
    return int(fetch_value(connection, "observe/read_statement_timeout", {}))


def has_table(connection: Executor, name: str) -> bool:
    """Return whether there is a table or a view with this quoted name."""
    return bool(fetch_value(connection, "observe/has_table", {"name": name}))


def list_hidden_tables(connection: Executor, tables: Sequence[str]) -> list[str]:
    """Return the tables in which row-level security may hide rows from this role."""
    return fetch_values(connection, "observe/list_hidden_tables", {"tables": list(tables)})


def read_server_mode(connection: Executor) -> ServerMode:
    """Return whether the database accepts writes."""
    mode: ServerMode = fetch_values(connection, "observe/read_server_mode", {})[0]
    return mode


def has_citus(connection: Executor) -> bool:
    """Return whether the database has the Citus extension."""
    return bool(fetch_value(connection, "observe/has_citus", {}))


def list_clock_stalls(connection: Executor, now: datetime) -> list[ClockStall]:
    """Return the schedules and jobs that have to wait because the server's clock was set back."""
    params = {"since": now + _LEAST_JUMP, "sampled": _SAMPLED}
    return fetch_rows(connection, "observe/list_clock_stalls", params, ClockStall)


# Read-only transactions, statement timeouts and time bounds for monitoring queries.


@contextmanager
def read_only(connection: Executor) -> Iterator[None]:
    """Run a block in one read-only transaction, so that its queries share a snapshot.

    If the caller already has a transaction open, the block joins it and changes nothing about it.
    """
    if is_in_transaction(connection):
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
    """Set statement_timeout for this transaction.

    Unless ``may_scan``, this also turns off sequential and bitmap scans, which can read far more
    rows than a LIMIT asks for.
    """
    run(connection, "observe/limit_run_time", {"timeout": timeout, "may_scan": may_scan})


def read_with_timeout(
    wrapper: BaseDatabaseWrapper, read: Callable[[], T], *, timeout: str, may_scan: bool = False
) -> T | None:
    """Call ``read`` under ``read_only`` and ``limit_run_time``; return None on a timeout."""
    try:
        # The savepoint protects the caller's transaction from a timeout and from our settings.
        with read_only(wrapper), transaction.atomic(using=wrapper.alias):
            limit_run_time(wrapper, timeout=timeout, may_scan=may_scan)
            result = read()
            transaction.set_rollback(True, using=wrapper.alias)
            return result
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
