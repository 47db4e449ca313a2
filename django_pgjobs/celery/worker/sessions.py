"""Reuse database sessions in the children of Celery's prefork pool.

Celery closes Django's connections before and after each task, and still does. Just before that,
their sessions are taken out and reset, as ``worker/run/connections/reuse.py`` describes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any

from celery import signals
from django.db import DataError, IntegrityError, connections

from ...conf import get_settings
from ...worker.run.connections.reuse import (
    forbid_reuse,
    install_driver,
    recycle_session,
    sets_custom_parameter,
    start_reusing_sessions,
    stop_reusing_sessions,
)
from ...worker.run.stopping.deadlines import DeadlineWatch
from .. import internals


@cache
def reuse_sessions(app: Any) -> None:
    """Start reusing sessions in this child process, unless Celery keeps connections open."""
    if get_settings().reuse_connections and not app.conf.get("CELERY_DB_REUSE_MAX"):
        start_reusing_sessions(DeadlineWatch())
        internals.call_before_closing(app, _keep_sessions)
        signals.worker_process_shutdown.connect(lambda **_: stop_reusing_sessions(), weak=False)


def _keep_sessions(closes_all: bool) -> None:
    """Take the sessions out of the connections that Celery is about to close.

    A connection that is seen for the first time is only prepared: its queries are checked from now
    on. ``closes_all`` is whether Celery ignores ``CONN_MAX_AGE``.
    """
    for connection in connections.all(initialized_only=True):
        if _check_query not in connection.execute_wrappers:
            # At the front, because Django pops the last item when execute_wrapper() exits.
            connection.execute_wrappers.insert(0, _check_query)
            # Behind a pooler, the timeout watch finds a session by labels on its queries, and a
            # task's queries have none.
            install_driver(connection, is_watched=False)
        elif closes_all or connection.settings_dict["CONN_MAX_AGE"] == 0:
            recycle_session(connection)


def _check_query(
    execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Mapping[str, Any]
) -> Any:
    """Execute a query, and give up its session if a reset may not make that as good as new."""
    connection = context["connection"]
    if not isinstance(sql, str) or sets_custom_parameter(sql):
        forbid_reuse(connection)
    try:
        return execute(sql, params, many, context)
    except (DataError, IntegrityError):
        raise
    except BaseException:
        # The server may have become a standby, or a time limit may have interrupted the query.
        forbid_reuse(connection)
        raise
