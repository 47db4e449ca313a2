"""Reset a thread's database connections around each handler, as Django does around a request.

Django's connection object, or *wrapper*, holds a psycopg connection, which leads to a *session* on
the server. This module stores its notes on the wrapper, in attributes named ``pgjobs_...``. It has
three parts:

1. ``clean_connections`` runs after a job. It rolls back a transaction that the handler left open.
   It closes a connection that had an error, or whose session is *spoiled*: unfit for another job,
   as after ``SET search_path``. With ``CONN_MAX_AGE = 0`` it closes every connection, but reuse.py
   may keep the session.
2. ``end_database_work`` runs when an attempt is interrupted. It ends that attempt's queries and
   transactions. It also *fences* the attempt, after which its queries raise LeaseLost.
3. ``QueryMonitor`` sees each query of a job, and notes what the other two need: whether the query
   spoils the session, and which attempt uses the connection (its *starter*). It also prefixes the
   query with a comment that has the job's id, for ``pg_stat_activity`` and the server log.

The monitor only sees queries made through Django's cursors, not those inside database functions or
on connections that the handler opens itself.
"""

from __future__ import annotations

import logging
import os
import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from time import monotonic
from typing import Any, Final
from weakref import WeakValueDictionary

import psycopg
from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from psycopg.pq import TransactionStatus

from ....conf import get_shards
from ....handler.context import JobContext, running_job
from ....store.connections.execute_wrappers import with_last_wrapper
from ....store.connections.outages import is_unavailable
from ....store.connections.placeholders import NumberedCursor
from ..outcomes.reporting import errors_logged, log
from ..stopping.starters import Starter, check_not_fenced, fence
from .other_threads import ConnectionCheck, may_serve_jobs
from .reuse import (
    changes_session_state,
    close_idle_sessions,
    forbid_reuse,
    install_driver,
    is_stateless,
    keep_alive_once,
    keep_session,
    sets_custom_parameter,
)
from .watch import detect_pgpool, label_query, label_transaction, may_use_replica, watch_connection

_CLEANUP_FAILED: Final = "Could not clean up the database connections of a job"

#: The ``close_at`` of a connection whose session must not serve another job. Django closes a
#: connection once the monotonic clock has passed its ``close_at``, so this means "at once".
_SPOILED: Final = 0.0

#: The connections of all threads that a ``QueryMonitor`` watches, by their ``id()``.
_monitored_connections: Final = WeakValueDictionary[int, BaseDatabaseWrapper]()

#: Seconds to wait for the server to accept the cancellation of a query.
_CANCEL_WITHIN: Final = 5.0


class _ThreadState(threading.local):
    """A thread's state, kept because inspecting its connections costs as much as a small job."""

    #: Whether the thread has never connected. None until the first check, because it may have
    #: connected before this module was imported.
    has_never_connected: bool | None = None
    #: The connections that stayed open after the last job. None before the first job.
    open_connections: Sequence[BaseDatabaseWrapper] | None = None
    #: Whether async jobs that run at the same time share this thread's connections.
    is_shared = False

    def note_connection(self, **kwargs: Any) -> None:
        """Receive ``connection_created``, which is sent in the thread that connects."""
        self.has_never_connected = False

    def is_cleaned_by_worker(self) -> bool:
        """Return whether this thread's connections are cleaned around each job."""
        return self.open_connections is not None or self.is_shared


_thread: Final = _ThreadState()
connection_created.connect(_thread.note_connection, weak=False)


def mark_connections_shared() -> list[BaseDatabaseWrapper]:
    """Note that async jobs share this thread's connections, and return them."""
    _thread.is_shared = True
    _install_drivers()
    return list(connections.all())


def _install_drivers() -> None:
    """Make this thread's connections to the job databases connect through reuse.py."""
    # The test helpers run jobs without a monitor, on connections that aren't ours to change.
    if QueryMonitor.is_started:
        for alias in get_shards():
            install_driver(connections[alias])


def clean_connections_if_needed() -> None:
    """Before a job, close the connections that have become obsolete since the previous one."""
    open_connections = _thread.open_connections
    if open_connections is None:
        # This is the thread's first job.
        _install_drivers()
        clean_connections()
    elif open_connections and any(map(needs_cleaning, open_connections)):
        clean_connections()


def clean_connections() -> None:
    """Reset or close this thread's connections, as Django does after a request."""
    if _thread.has_never_connected:
        return
    with errors_logged(_CLEANUP_FAILED):
        if _thread.has_never_connected is None:
            _thread.has_never_connected = not any(
                connection.connection for connection in connections.all(initialized_only=True)
            )
        open_connections: list[BaseDatabaseWrapper] = []
        _thread.open_connections = open_connections
        # Django's close_old_connections() and reset_queries() would each take another pass.
        for connection in connections.all(initialized_only=True):
            connection.queries_log.clear()
            connection.pgjobs_starter = None  # type: ignore[attr-defined]
            if connection.connection is None:
                # Skip it: most of its methods would open a connection.
                continue
            is_in_transaction = connection.in_atomic_block or not connection.autocommit
            # After an error, Django would keep any connection that still answers SELECT 1.
            must_drop = is_in_transaction or connection.errors_occurred
            # keep_session() closes the connection, and saves its session for a later job.
            if not must_drop and keep_session(connection):
                continue
            _close_if_spoiled(connection)
            if must_drop:
                _force_close(connection)
            connection.close_if_unusable_or_obsolete()
            if connection.connection is not None:
                open_connections.append(connection)


def close_connections() -> None:
    """Close this thread's connections, which rolls back any open transaction."""
    with errors_logged(_CLEANUP_FAILED):
        for connection in connections.all(initialized_only=True):
            close_connection(connection)


def close_connection(connection: BaseDatabaseWrapper) -> None:
    """Close one connection, even in an atomic block."""
    if connection.connection is not None:
        _close_if_spoiled(connection)
    _force_close(connection)


def needs_cleaning(connection: BaseDatabaseWrapper) -> bool:
    """Return whether ``clean_connections`` would change ``connection``. Safe in any thread."""
    if connection.connection is None:
        return False
    is_obsolete = connection.close_at is not None and monotonic() >= connection.close_at
    # django-stubs lacks the health check attributes.
    wrapper: Any = connection
    # Cleaning resets health_check_done, so that Django checks the connection again.
    was_checked = wrapper.health_check_enabled and wrapper.health_check_done
    is_in_transaction = connection.in_atomic_block or not connection.autocommit
    return is_obsolete or was_checked or is_in_transaction or connection.errors_occurred


def _close_if_spoiled(connection: BaseDatabaseWrapper) -> None:
    """Close the psycopg connection if its session must not serve another job.

    Closing Django's wrapper isn't enough with a connection pool, which would pass the same session
    to the next job.
    """
    if connection.close_at == _SPOILED:
        connection.connection.close()


def _force_close(connection: BaseDatabaseWrapper) -> None:
    """Close Django's connection, even in an atomic block."""
    # Inside an atomic block, close() would keep the closed connection until the block exits.
    connection.in_atomic_block = False
    connection.closed_in_transaction = False
    connection.close()


def _note_error(connection: BaseDatabaseWrapper, error: Error) -> None:
    """After a failed query, have the connection closed when its job ends, if it may be broken.

    Django's ``errors_occurred`` isn't enough for that, because a rollback resets it.
    """
    # A server that keeps the session but refuses the statement may have become a standby.
    if is_unavailable(error) and not getattr(connection.connection, "closed", True):
        _note_failover(connection)
    elif connection.errors_occurred:
        forbid_reuse(connection)
        # Have Django close it too, but don't overwrite the mark of a spoiled session.
        if connection.close_at != _SPOILED:
            connection.close_at = monotonic()


def _note_failover(connection: BaseDatabaseWrapper) -> None:
    """Replace all of this process's connections to a server that is no longer the primary.

    Otherwise each of them would fail one more attempt, however long after the failover.
    """
    # valuerefs() is safe while other threads connect.
    for reference in _monitored_connections.valuerefs():
        if (other := reference()) is not None and other.alias == connection.alias:
            other.close_at = _SPOILED
            forbid_reuse(other)
    close_idle_sessions()
    # psycopg_pool has drain() since 3.3.
    if drain := getattr(getattr(connection, "pool", None), "drain", None):
        drain()


def end_database_work(job: JobContext) -> None:
    """Refuse an attempt's further queries, cancel its running ones, and roll back its transaction.

    Safe in any thread. Without this, a stuck handler would keep its locks, and the server would
    go on with the query of a killed process.
    """
    fence(job)
    for wrapper in _connections_used_by(job):
        if isinstance(connection := wrapper.connection, psycopg.Connection):
            # The handler's thread may close it at any moment.
            with suppress(psycopg.Error, OSError):
                _end_session_if_busy_or_spoiled(wrapper, connection, job)


def cancel_queries(job: JobContext) -> None:
    """Cancel the queries that an attempt is running. Safe in any thread."""
    for wrapper in _connections_used_by(job):
        _cancel_query(wrapper.connection)


def _connections_used_by(job: JobContext) -> list[Any]:
    """Return the wrappers, in any thread, whose latest query belongs to this attempt."""
    wrappers = [reference() for reference in _monitored_connections.valuerefs()]
    used = []
    for wrapper in wrappers:
        starter = getattr(wrapper, "pgjobs_starter", None)
        if starter and starter.is_in(job):
            used.append(wrapper)
    return used


def _end_session_if_busy_or_spoiled(
    wrapper: Any, connection: psycopg.Connection[Any], job: JobContext
) -> None:
    """If a session is busy or spoiled, cancel its query and shut down its socket."""
    # Forbid reuse first, so that the cancellation can't hit the next job to use this session.
    forbid_reuse(wrapper)
    is_busy = (
        wrapper.pgjobs_is_querying or connection.info.transaction_status != TransactionStatus.IDLE
    )
    # End a spoiled session even if it is idle, because it may hold an advisory lock.
    if is_busy or wrapper.close_at == _SPOILED:
        wrapper.close_at = _SPOILED
        # Use the socket directly. psycopg's own methods would wait for the lock that the handler's
        # thread holds.
        with socket.socket(fileno=os.dup(connection.fileno())) as sock:
            # Check again, because another job may have taken the connection meanwhile.
            if wrapper in _connections_used_by(job):
                _cancel_query(connection)
                sock.shutdown(socket.SHUT_RDWR)


def _cancel_query(connection: Any) -> bool:
    """Cancel a connection's query. Return whether it had one."""
    is_active = (
        isinstance(connection, psycopg.Connection)
        and connection.info.transaction_status == TransactionStatus.ACTIVE
    )
    if is_active:
        with suppress(psycopg.Error):
            connection.cancel_safe(timeout=_CANCEL_WITHIN)
    return is_active


class QueryMonitor:
    """Watches the queries of jobs. With ``comments``, also prefixes them with the job's id."""

    is_started = False

    def __init__(self, *, comments: bool) -> None:
        self._comments = comments

    def start(self) -> None:
        """Monitor every connection that this process opens from now on."""
        QueryMonitor.is_started = True
        connection_created.connect(self._watch, weak=False, dispatch_uid="pgjobs-query-monitor")

    def stop(self) -> None:
        """Stop monitoring new connections, and those of this thread."""
        QueryMonitor.is_started = False
        connection_created.disconnect(dispatch_uid="pgjobs-query-monitor")
        for connection in connections.all(initialized_only=True):
            if self.execute in connection.execute_wrappers:
                connection.execute_wrappers.remove(self.execute)

    def _watch(self, connection: BaseDatabaseWrapper, **kwargs: Any) -> None:
        """Receive ``connection_created``, and add the monitor and our checks to the connection."""
        if _uses_test_session(connection):
            return
        _monitored_connections[id(connection)] = connection
        # In a thread that the worker doesn't clean, this replaces a connection that has died.
        ConnectionCheck.install(connection, _thread.is_cleaned_by_worker)
        # Skip the threads that serve web requests, with which an embedded worker shares its
        # process.
        if may_serve_jobs():
            keep_alive_once(connection)
        if running_job() or _thread.is_cleaned_by_worker():
            # Notice if the server silently stops answering.
            is_watched = watch_connection(connection.connection, connection.alias)
            connection.pgjobs_is_watched = is_watched  # type: ignore[attr-defined]
            if self._comments:
                detect_pgpool(connection)
        # Insert at the front, because Django pops the last item when execute_wrapper() exits.
        if self.execute not in connection.execute_wrappers:
            connection.execute_wrappers.insert(0, self.execute)

    def execute(
        self,
        execute: Callable[..., Any],
        sql: Any,
        params: Any,
        many: bool,
        context: Mapping[str, Any],
    ) -> Any:
        """Execute a query. This is a Django execute wrapper."""
        job = running_job()
        connection = context["connection"]
        if job is None or _uses_test_session(connection):
            return execute(sql, params, many, context)
        # Refuse the query before it overwrites pgjobs_starter. Another job may be using this
        # connection, and end_database_work() would no longer find it for that job.
        check_not_fenced(job)
        if isinstance(sql, str):
            _note_session_state(connection, sql, params, job)
            # Label the session with the job's id, in the query's text or else in its transaction.
            # The comment is added after the other execute wrappers have run.
            if self._comments and not _prepares_statements(connection):
                execute = with_last_wrapper(execute, partial(label_query, job.id))
            elif not connection.autocommit:
                label_transaction(connection, job.id)
        else:
            # A composed query can't be inspected, so assume that it changes the session.
            forbid_reuse(connection)
        # Tell watch.py whether a pooler may send this query to a replica. Only the statements of
        # this package use a NumberedCursor.
        is_ours = isinstance(getattr(context.get("cursor"), "cursor", None), NumberedCursor)
        token = may_use_replica.set(connection.autocommit and not is_ours)
        try:
            connection.pgjobs_is_querying = True
            connection.pgjobs_starter = Starter(job.id, job._fence_token)
            # Check again, so that a concurrent end_database_work() either sees this query or
            # prevents it.
            check_not_fenced(job)
            return execute(sql, params, many, context)
        except Error as error:
            _note_error(connection, error)
            raise
        except BaseException:
            # A timeout leaves the query running on the server, and the connection unusable.
            if _cancel_query(connection.connection):
                connection.close()
            raise
        finally:
            connection.pgjobs_is_querying = False
            may_use_replica.reset(token)


def _note_session_state(
    connection: BaseDatabaseWrapper, query: str, params: object, job: JobContext
) -> None:
    """Keep what a query changes in its session from reaching later jobs."""
    if is_stateless(query, params):
        return
    # A custom parameter, such as app.tenant_id, survives even the reset before a reuse.
    sets_parameter = sets_custom_parameter(query)
    if sets_parameter:
        forbid_reuse(connection)
    # Other state, such as a SET or an advisory lock, stays until the session is reset or closed.
    if changes_session_state(query) and not _sets_schema_itself(connection):
        connection.close_at = _SPOILED
        # The job may rely on that state, so steps and other writes must not silently reconnect.
        connection.pgjobs_changed_session = connection.connection  # type: ignore[attr-defined]
        if sets_parameter and _thread.is_shared:
            _warn_of_shared_session(job.name)


@cache
def _warn_of_shared_session(job_name: str) -> None:
    log(
        logging.WARNING,
        "The async job %s sets a parameter on a database session that other async jobs share. "
        "They can read or change it, which defeats row-level security. Use SET LOCAL in a "
        "transaction, or make the handler a plain def.",
        job_name,
    )


def _uses_test_session(connection: BaseDatabaseWrapper) -> bool:
    """Return whether a connection uses a test's own session, which must never be closed."""
    # The test helper run_jobs() lends that session to handlers.
    return hasattr(connection, "_lender")


def _sets_schema_itself(connection: BaseDatabaseWrapper) -> bool:
    # django-tenants sets search_path whenever the schema changes, so it can't leak to another job.
    return bool(getattr(connection, "_setting_search_path", False))


def _prepares_statements(connection: BaseDatabaseWrapper) -> bool:
    # If the project has enabled this, a comment would make each job prepare its own statements.
    return connection.settings_dict["OPTIONS"].get("prepare_threshold") is not None
