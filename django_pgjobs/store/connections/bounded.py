"""Client-side response timeout: close a connection whose server doesn't respond.

``statement_timeout`` ends a slow statement, and TCP keepalives detect a dead peer. Neither helps
with a peer that is alive but stuck: a stopped process, a frozen disk, or a proxy that has lost
track of the connection. So the connection is closed when a response takes too long, and reopened.
"""

from __future__ import annotations

from functools import cached_property
from math import inf
from typing import Any, cast

import psycopg

from ...adapters.psycopg import TimedConnection
from .placeholders import NumberedCursor


class BoundedConnection(TimedConnection):
    """A connection of our own, with a response timeout and caches for its statements."""

    #: In ``expecting_no_rows``, the names of the statements whose last result was empty.
    empty_statements: set[str] | None = None

    @cached_property
    def idle_cursors(self) -> dict[str, NumberedCursor]:
        """A reusable cursor per statement, which saves looking up the type adapters again."""
        return {}

    @cached_property
    def pipelined(self) -> dict[tuple[bytes, Any], bytes]:
        """The prepared statements of pipelines.py: their names, by SQL and parameter types."""
        return {}


def wait_for_notifications(connection: psycopg.Connection[Any], seconds: float) -> list[str]:
    """Return the payloads that a session has received, or wait up to ``seconds`` for the first."""
    bounded = cast(BoundedConnection, connection)
    # No response is due, so a process that is suspended here must not blame the server.
    usual_timeout = bounded.response_timeout
    bounded.response_timeout = inf
    try:
        return [
            notification.payload
            for notification in bounded.notifies(timeout=seconds, stop_after=1)
        ]
    finally:
        bounded.response_timeout = usual_timeout
