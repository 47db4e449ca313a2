"""Detect a pooler in transaction mode, before a connection leaves any state on the server.

A pooler makes up the process id that it tells its clients, so one query shows that there is one.
It doesn't tell its mode, and trying ``SET`` or ``LISTEN`` would leave them to other clients. So
two connections keep asking which server process they have. In session mode, each always has its
own. In transaction mode, the pooler hands out its sessions no matter who asks.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import closing
from functools import cache
from typing import Any, Final

import psycopg

from ..execute import Executor, fetch_value

logger = logging.getLogger("django_pgjobs")

#: Which of the two connections asks next. It is irregular, so that no rotation of a pool matches
#: it, and long, because a busy pool can match each turn by chance.
_TURNS: Final = "011010011001011010010110"

_pooled: Final[set[str]] = set()


def is_transaction_pooled(alias: str) -> bool:
    """Return whether this process has found a pooler in transaction mode in front of ``alias``."""
    return alias in _pooled


def read_backend(connection: Executor) -> int:
    """Return the process id of the server's backend. See sql/observe/read_backend.sql."""
    return int(fetch_value(connection, "observe/read_backend", {}))


def is_direct(connection: psycopg.Connection[Any]) -> bool:
    """Return whether a connection reaches the server without a pooler."""
    return read_backend(connection) == connection.info.backend_pid


def has_own_session(
    connection: psycopg.Connection[Any],
    alias: str,
    open_another: Callable[[], psycopg.Connection[Any]],
) -> bool:
    """Return whether a new connection is sure to keep its server session between transactions.

    Both connections must use autocommit, and prepare nothing. Only transaction mode is remembered,
    because a pooler may appear, or change its mode, between any two connections.
    """
    if is_direct(connection):
        _pooled.discard(alias)
        return True
    if alias in _pooled:
        return False
    try:
        with closing(open_another()) as other:
            if not _share_sessions(connection, other):
                return True
    except psycopg.OperationalError:
        if connection.closed:
            raise
        # The pool may be full. Keeping no state is safe in either mode.
        return False
    _pooled.add(alias)
    return False


def _share_sessions(*pair: Executor) -> bool:
    backends: dict[str, int] = {}
    for turn in _TURNS:
        pid = read_backend(pair[int(turn)])
        if backends.setdefault(turn, pid) != pid or backends.get("0") == backends.get("1"):
            return True
    return False


def report_pooler(alias: str) -> None:
    """Log a pooler in transaction mode, once in each process."""
    if is_transaction_pooled(alias):
        _log_once(alias)


@cache
def _log_once(alias: str) -> None:
    logger.warning(
        "Database %r is reached through a pooler in transaction mode, so idle workers poll for "
        "jobs. To wake them at once, set PGJOBS['LISTEN_DATABASE'] to a direct connection. To "
        "silence this message, set PGJOBS['LISTEN'] = False.",
        alias,
    )
