"""Detect a handler's connection that has silently stopped answering, and end its server session.

The worker closes its own sessions after a response timeout. It can't do that to a handler's
connection, whose query or commit may rightly take hours. So during a long wait for a response, the
worker opens another connection and asks the server what the session is doing. If two checks in a
row find the session gone, or waiting for its client, the network or a proxy has lost the
connection.

The server may not have noticed. The orphaned session would keep locks that the job's next attempt
needs, so the worker cancels its query. If the session remains, the worker terminates it, except
behind Pgpool-II.

A *job database* is one with the job tables. Pgpool-II is a connection pooler and load balancer.
Behind any pooler, the session's process id is unknown, so the worker finds the session by a
*comment* with the job's id, which is in the job's queries or its ``application_name``.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import timedelta
from threading import Thread
from time import monotonic, sleep
from typing import Any, Final, NamedTuple, cast

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import TransactionStatus

from ....adapters.psycopg import with_response_timeout
from ....conf import get_shards
from ....handler.context import running_job
from ....store.connections.execute_wrappers import Execute, as_text
from ....store.connections.outages import LONGEST_OUTAGE, is_unavailable
from ....store.connections.pgpool import PGPOOL_COMMENT, is_pgpool, may_be_proxied
from ....store.connections.poolers import is_behind_pooler, is_direct
from ....store.connections.sessions import SessionOptions, connect_separately
from ....store.monitoring.jobs import job_query_comment
from ....store.run.handlers import cancel_orphaned_query, end_orphaned_session, is_session_working
from ...outages import LONGEST_PAUSE

#: Whether the handler is running a query of its own outside a transaction. A pooler may send that
#: query to a replica, where the worker can't see it.
may_use_replica: Final = ContextVar("pgjobs_may_use_replica", default=False)

_COMMENT_WITH_PLACEHOLDER: Final = job_query_comment("%s")

#: Seconds that a session gets to end by itself after its query is cancelled.
_ENDS_WITHIN: Final = 1.0

#: Whether each database alias leads through Pgpool-II, once a handler has used it.
_uses_pgpool: Final[dict[str, bool]] = {}


def watch_connection(connection: object, alias: str) -> bool:
    """Watch a psycopg connection if it leads to a job database. Return whether it does."""
    if alias not in get_shards() or not isinstance(connection, psycopg.Connection):
        return False
    if not isinstance(connection.wait, _WatchedWait):
        connection.wait = _WatchedWait(connection, alias)  # type: ignore[method-assign]
    return True


def detect_pgpool(wrapper: BaseDatabaseWrapper) -> None:
    """Find out whether a new connection leads through Pgpool-II, once for each alias."""
    connection = wrapper.connection
    if wrapper.alias not in _uses_pgpool and isinstance(connection, psycopg.Connection):
        try:
            _uses_pgpool[wrapper.alias] = may_be_proxied(connection) and is_pgpool(connection)
        except (psycopg.ProgrammingError, psycopg.NotSupportedError, psycopg.InternalError):
            # A server that merely speaks PostgreSQL's protocol may reject the query.
            _uses_pgpool[wrapper.alias] = False


def label_query(  # noqa: PLR0917 - Django sets the last five
    job_id: int, execute: Execute, sql: Any, params: Any, many: bool, context: Any
) -> Any:
    """Prefix a query with the comment by which a force stop finds the job's session.

    Behind Pgpool-II, add a second comment, which marks the session as one of Pgpool-II's.
    """
    wrapper = context["connection"]
    query = sql if isinstance(sql, str) else as_text(wrapper.connection, sql)
    # psycopg caches the queries that it has parsed, by their text. So if it writes the values into
    # the text itself, pass the id as one of them. A query that it will refuse keeps its error.
    binds_on_client = issubclass(type(context["cursor"].cursor), psycopg.ClientCursor)
    is_positional = not many and type(params) in {tuple, list}
    if binds_on_client and is_positional and 0 < len(params) == query.count("%s"):
        comment = _COMMENT_WITH_PLACEHOLDER
        params = (job_id, *params)
    else:
        comment = job_query_comment(job_id)
    if _uses_pgpool.get(wrapper.alias):
        comment = f"{comment} {PGPOOL_COMMENT}"
    return execute(f"{comment} {query}", params, many, context)


def label_transaction(wrapper: BaseDatabaseWrapper, job_id: int) -> None:
    """Put the job's id in the ``application_name`` of a new transaction behind a pooler.

    The worker needs that to find the session if the job's queries have no comments.
    """
    shard = get_shards().get(wrapper.alias)
    connection = wrapper.connection
    # A shard whose sessions keep no state is configured for a transaction pooler.
    is_pooled = is_behind_pooler(wrapper.alias) or (shard and not shard.settings.keeps_state)
    if is_pooled and connection.info.transaction_status == TransactionStatus.IDLE:
        with wrapper.wrap_database_errors:
            # Unlike set_config(), this leaves the handler free to choose an isolation level.
            connection.execute(f"SET LOCAL application_name = '{job_query_comment(job_id)}'")


class _SessionLookup(NamedTuple):
    """A new connection, and what it finds the watched session by: a pid, or else a comment."""

    inspector: psycopg.Connection[Any]
    pid: int | None
    comment: str | None


class _WatchedWait:
    """Replaces ``wait`` of one connection, through which psycopg waits for every response."""

    def __init__(self, connection: psycopg.Connection[Any], alias: str) -> None:
        # Weak, so that a connection is still closed as soon as it is dropped. A proxy would
        # raise in error reporters, which inspect the variables of a traceback later.
        self._reference = weakref.ref(connection)
        self._wait: Callable[..., Any] = connection.__class__.wait
        self._alias = alias
        self._pid = connection.pgconn.backend_pid
        self._opened_at = monotonic()
        options = SessionOptions.from_settings(get_shards()[alias].settings)
        self._interval = options.response_timeout / 2
        self._interval_seconds = self._interval.total_seconds()
        self._was_missing = False

    @property
    def _connection(self) -> psycopg.Connection[Any]:
        # It is read only during a call of the connection's own method.
        return cast("psycopg.Connection[Any]", self._reference())

    def __call__(self, gen: Generator[Any, Any, Any], *args: Any, **options: Any) -> Any:
        """Wait for a response, and check at intervals that the session is still working on it."""
        # Skip the _connection property, to save a call: this runs several times per transaction.
        connection: Any = self._reference()
        self._was_missing = False
        # gen is psycopg's generator that does the I/O. Its wrapper calls _is_lost at each interval
        # without a response, and closes the connection if that returns True.
        watched = with_response_timeout(connection, gen, self._interval_seconds, self._is_lost)
        was_open = not connection.closed
        try:
            return self._wait(connection, watched, *args, **options)
        except BaseException as error:
            # An error with a SQLSTATE came from the server. After any other error, such as the
            # job's timeout, the server may still be running the query.
            is_unanswered = connection.closed or self._is_awaiting_response()
            if was_open and is_unanswered and not getattr(error, "sqlstate", None):
                Thread(
                    target=self._end_orphan,
                    args=(self._session_comment(), monotonic()),
                    name="pgjobs-orphan",
                    daemon=True,
                ).start()
            raise

    def _is_awaiting_response(self) -> bool:
        return bool(self._connection.pgconn.transaction_status == TransactionStatus.ACTIVE)

    def _session_comment(self) -> str | None:
        """Return the comment that identifies the session, or None outside a job's transaction."""
        job = running_job()
        return None if job is None or self._connection.autocommit else job_query_comment(job.id)

    def _is_lost(self) -> bool:
        """Return whether this check and the previous one have both found the session missing."""
        was_missing = self._was_missing
        self._was_missing = False
        # A failed check proves nothing: the server may only be out of connections.
        with suppress(psycopg.Error):
            self._was_missing = self._is_awaiting_response() and self._is_session_missing()
        return was_missing and self._was_missing

    def _is_session_missing(self) -> bool:
        """Ask the server, and return whether the session is gone or isn't working on a query."""
        with self._connect_inspector(self._session_comment()) as (inspector, pid, comment):
            # Behind a pooler, the query may be running on a replica, so not finding it proves
            # nothing.
            if pid is None and may_use_replica.get():
                return False
            return not is_session_working(inspector, pid, comment, age=self._interval / 2)

    def _end_orphan(self, comment: str | None, lost_at: float) -> None:
        """End the session that a lost connection has left behind, and retry during an outage."""
        while monotonic() - lost_at < LONGEST_OUTAGE:
            try:
                self._cancel_or_terminate(comment, lost_at)
            except psycopg.Error as error:
                if is_unavailable(error):
                    sleep(LONGEST_PAUSE)
                    continue
            return

    def _cancel_or_terminate(self, comment: str | None, lost_at: float) -> None:
        """Cancel the orphaned session's query, and terminate the session if it remains."""

        def ages() -> tuple[timedelta, timedelta]:
            """Return the time since the connection was opened, and since it was lost."""
            return _since(self._opened_at), _since(lost_at)

        with self._connect_inspector(comment) as lookup:
            session_exists = cancel_orphaned_query(*lookup, *ages())
            if not session_exists:
                return
        sleep(_ENDS_WITHIN)
        with self._connect_inspector(comment) as lookup:
            session_exists = cancel_orphaned_query(*lookup, *ages())
            if session_exists and not is_pgpool(lookup.inspector):
                end_orphaned_session(*lookup, *ages())

    @contextmanager
    def _connect_inspector(self, comment: str | None) -> Iterator[_SessionLookup]:
        """Open another connection, from which to inspect or end the watched session."""
        with connect_separately(self._alias) as inspector, inspector.transaction():
            # After SET ROLE, a session may be unable to see or signal those of its login role.
            inspector.execute("SET LOCAL ROLE NONE")
            if is_direct(inspector):
                yield _SessionLookup(inspector, pid=self._pid, comment=None)
            else:
                yield _SessionLookup(inspector, pid=None, comment=comment)


def _since(moment: float) -> timedelta:
    return timedelta(seconds=monotonic() - moment)
