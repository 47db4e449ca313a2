"""Denials: a job was requeued because its worker got no connection or no process for it.

These classes are never raised. The attempt stores one as its error, so that the health check knows
the cause without reading a message. The paths are stored, so they can't change.
"""

from __future__ import annotations

import re
from typing import Final

from .errors import class_path, error_message_text

_STORED_MODULE: Final = "django_pgjobs.definitions.attempts.denials"

# libpq has no SQLSTATE for a failure to connect. These are the words of PostgreSQL and PgBouncer.
_FULL: Final = re.compile("too many (clients|connections)|connection slots|no more connections")
_REJECTED: Final = re.compile("authentication failed|no password supplied")


class ConnectionFailed(Exception):
    """The worker could not connect to the database, for a reason that it doesn't recognize."""

    __module__ = _STORED_MODULE


class PasswordRejected(Exception):
    """The database rejected the worker's credentials."""

    __module__ = _STORED_MODULE


class TooManyConnections(Exception):
    """The server, the role or a pooler has reached its connection limit."""

    __module__ = _STORED_MODULE


class NoChildProcess(Exception):
    """The worker could not start a child process."""

    __module__ = _STORED_MODULE


#: The classes above, by the ``error_class`` that an attempt stores.
DENIALS: Final[dict[str, type[Exception]]] = {
    class_path(denial()): denial
    for denial in (ConnectionFailed, PasswordRejected, TooManyConnections, NoChildProcess)
}


def classify_denial(error: BaseException) -> type[Exception]:
    """Return the cause of an error that was raised while connecting."""
    message = error_message_text(error)
    if _FULL.search(message):
        return TooManyConnections
    return PasswordRejected if _REJECTED.search(message) else ConnectionFailed
