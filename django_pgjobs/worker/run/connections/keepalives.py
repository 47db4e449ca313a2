"""Keep a NAT or a load balancer from dropping a handler's connection while it is idle.

This has the effect of libpq's ``keepalives_idle``, but is set on the open socket. So it also
covers a connection from Django's pool or from the project's own backend, and changes no settings.

The interval and the number of probes remain the system's. The worker's own sessions give up after
seconds, which would end a long query in a network interruption that it can survive.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from typing import Any, Final

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper

#: Idle seconds before the first probe. Cloud NATs drop a connection after four to six minutes.
_IDLE_SECONDS: Final = 60

#: The socket option, which has another name on macOS.
_KEEPIDLE_OPTION: Final[int | None] = getattr(
    socket, "TCP_KEEPIDLE", getattr(socket, "TCP_KEEPALIVE", None)
)

#: If the project sets any of these options, its connections are left alone. That includes a user
#: timeout, with which a single unanswered probe can end the connection.
_LIBPQ_OPTION_PREFIXES: Final = (b"keepalives", b"tcp_user_timeout")


def keep_alive(connection: BaseDatabaseWrapper, **kwargs: Any) -> None:
    """Receive ``connection_created``, and send probes sooner unless the site configures them."""
    session = connection.connection
    if _KEEPIDLE_OPTION is None or not isinstance(session, psycopg.Connection):
        return
    # A Unix socket has no such option.
    with suppress(OSError), socket.socket(fileno=os.dup(session.fileno())) as sock:
        idle_seconds = sock.getsockopt(socket.IPPROTO_TCP, _KEEPIDLE_OPTION)
        if idle_seconds > _IDLE_SECONDS and not _has_own_keepalive_options(session):
            sock.setsockopt(socket.IPPROTO_TCP, _KEEPIDLE_OPTION, _IDLE_SECONDS)


def _has_own_keepalive_options(session: psycopg.Connection[Any]) -> bool:
    # libpq has merged the project's OPTIONS with its service file.
    return any(
        option.val
        for option in session.pgconn.info
        if option.keyword.startswith(_LIBPQ_OPTION_PREFIXES)
    )
