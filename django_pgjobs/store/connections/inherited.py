"""Inherited connections: keep a forked child away from its parent's database sessions."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final
from weakref import WeakValueDictionary

import psycopg

_tracked: Final[WeakValueDictionary[int, psycopg.Connection[Any]]] = WeakValueDictionary()


def track(connection: psycopg.Connection[Any]) -> None:
    """Include ``connection`` in ``tracked`` for as long as it exists."""
    _tracked[id(connection)] = connection


def tracked() -> list[psycopg.Connection[Any]]:
    """Return the tracked connections of all threads."""
    # valuerefs() copies in one step. Iterating would fail if another thread connected meanwhile.
    return [connection for ref in _tracked.valuerefs() if (connection := ref()) is not None]


def detach(connections: Iterable[psycopg.Connection[Any]]) -> None:
    """Drop this process's copies of the sockets, without sending anything to the server.

    ``close()`` would end the parent's session. Closing only the descriptor would free its number
    for another file, to which libpq might then write. So it is pointed at the null device.
    """
    null = os.open(os.devnull, os.O_RDWR)
    for connection in connections:
        # It may be closed already.
        with suppress(psycopg.OperationalError):
            os.dup2(null, connection.fileno(), inheritable=False)
    os.close(null)
    _tracked.clear()
