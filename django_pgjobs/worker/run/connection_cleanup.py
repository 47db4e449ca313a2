"""Reset a thread's database connections after each handler.

A transaction that a handler has left open is rolled back. When a query has left state in its
session, such as ``SET search_path``, the connection is closed instead of being reused for the next
job. The same query monitor puts a comment with the job's id before each query, for
``pg_stat_activity`` and the server's log.

It sees queries of Django's cursors: not those of database functions, or of the handler's own
connections.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Mapping
from time import monotonic
from typing import Any, Final

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from ...definitions.attempts.context import running_job
from ...store.monitoring.jobs import comment_of
from .reporting import errors_logged

_FAILED: Final = "Cleaning up after a handler failed"


class _Thread(threading.local):
    """Per-thread state.

    Attributes:
        is_untouched: it has never had a connection. Searching for one takes as long as a small
            job.
    """

    # None until the first check: the thread may have connected before this module was imported.
    is_untouched: bool | None = None

    def note_connection(self, **kwargs: Any) -> None:
        """Receive ``connection_created``, which is sent in the thread that connects."""
        self.is_untouched = False


_thread: Final = _Thread()
connection_created.connect(_thread.note_connection, weak=False)


def clean_connections() -> None:
    """Reset or close this thread's connections, as Django does after a request.

    A transaction that was left open is rolled back.
    """
    if _thread.is_untouched:
        return
    with errors_logged(_FAILED):
        if _thread.is_untouched is None:
            _thread.is_untouched = not any(
                connection.connection for connection in connections.all(initialized_only=True)
            )
        # In one pass: Django's own close_old_connections and reset_queries are two more.
        for connection in connections.all(initialized_only=True):
            connection.queries_log.clear()
            if connection.connection is None:
                # Most of its methods would connect.
                continue
            _end_if_marked(connection)
            if connection.in_atomic_block or not connection.autocommit:
                _drop(connection)
            connection.close_if_unusable_or_obsolete()


def close_connections() -> None:
    """Close this thread's connections. A transaction that was left open is rolled back."""
    with errors_logged(_FAILED):
        for connection in connections.all(initialized_only=True):
            if connection.connection is not None:
                _end_if_marked(connection)
            _drop(connection)


def needs_cleaning(connection: BaseDatabaseWrapper) -> bool:
    """Return whether ``clean_connections`` would change ``connection``.

    May be called in any thread.
    """
    if connection.connection is None:
        return False
    is_obsolete = connection.close_at is not None and monotonic() >= connection.close_at
    # Not in the stubs, as other attributes of these.
    wrapper: Any = connection
    was_checked = wrapper.health_check_enabled and wrapper.health_check_done
    is_left_open = connection.in_atomic_block or not connection.autocommit
    return is_obsolete or was_checked or is_left_open or connection.errors_occurred


def _end_if_marked(connection: BaseDatabaseWrapper) -> None:
    """End a session in which a query has left state.

    Closing Django's connection is not enough where that comes from a pool: the pool would hand the
    session to the next job as it is.
    """
    if connection.close_at == LEFT_STATE:
        connection.connection.close()


def _drop(connection: BaseDatabaseWrapper) -> None:
    # Within a block, close() would keep the closed connection for its end.
    connection.in_atomic_block = connection.closed_in_transaction = False
    connection.close()


#: As a connection's ``close_at``: a query has left state in its session.
LEFT_STATE: Final = 0.0

_SETS_STATE: Final = re.compile(
    # Some tools put a comment first.
    r"(?:\s|/\*.*?\*/|--[^\n]*\n)*+(?:set\s+(?!local\b|transaction\b|constraints\b)"
    r"|reset\b|listen\b|load\b|prepare\s+(?!transaction\b)"
    r"|create\s+(?:local\s+|global\s+)?temp(?:orary)?\b)",
    re.IGNORECASE | re.DOTALL,
)
_CALLS_FOR_STATE: Final = re.compile(
    r"\bpg_(?:try_)?advisory_lock(?:_shared)?\s*\("
    r"|\bwith hold\b"
    r"|\bset_config\s*\((?![^()]*,\s*true\s*\))"
)
_WORDS: Final = ("advisory_lock", "with hold", "set_config")


def leaves_state(query: str) -> bool:
    """Return whether a query leaves state in its session after the end of its transaction."""
    if any(_SETS_STATE.match(part) for part in query.split(";")):
        return True
    folded = query.lower()
    # The regular expression takes ten times as long as the test for the words.
    return any(word in folded for word in _WORDS) and bool(_CALLS_FOR_STATE.search(folded))


class QueryMonitor:
    """Monitors the queries of every connection that is made from now on.

    Args:
        comments: whether to put a comment with the job's id before each query.
    """

    def __init__(self, *, comments: bool) -> None:
        self._comments = comments

    def start(self) -> None:
        """Start monitoring, in this process."""
        connection_created.connect(self._watch, weak=False, dispatch_uid="pgjobs-query-monitor")

    def _watch(self, connection: BaseDatabaseWrapper, **kwargs: Any) -> None:
        # First in the list: Django removes the last one at the end of ``execute_wrapper()``.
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
        """Execute a query, as an execute wrapper of Django."""
        job = running_job()
        if job is None or not isinstance(sql, str):
            return execute(sql, params, many, context)
        connection: BaseDatabaseWrapper = context["connection"]
        if leaves_state(sql) and not _sets_schema_itself(connection):
            # Obsolete from now on: it is closed when the job has ended.
            connection.close_at = LEFT_STATE
        if self._comments and _is_planned_anew(connection):
            sql = f"{comment_of(job.id)} {sql}"
        return execute(sql, params, many, context)


def _sets_schema_itself(connection: BaseDatabaseWrapper) -> bool:
    # django-tenants does so again whenever the schema changes: nothing is left for the next job.
    return bool(getattr(connection, "_setting_search_path", False))


def _is_planned_anew(connection: BaseDatabaseWrapper) -> bool:
    # Where the project has turned prepared statements on, each job would prepare its own.
    return connection.settings_dict["OPTIONS"].get("prepare_threshold") is None
