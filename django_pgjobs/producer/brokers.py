"""Open and drop kombu connections with timeouts, for the outbox and Celery's fast lane.

By default kombu waits forever for a broker's reply, and each transport has its own options for it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any


def default_transport_options(*, connect_seconds: float, reply_seconds: float) -> dict[str, Any]:
    """Return options for confirmations and timeouts. Each transport reads only its own."""
    return {
        # RabbitMQ. For its timeout, see connect().
        "confirm_publish": True,
        # Redis.
        "socket_connect_timeout": connect_seconds,
        "socket_timeout": reply_seconds,
        # Amazon SQS.
        "client-config": {
            "connect_timeout": connect_seconds,
            "read_timeout": reply_seconds,
            "retries": {"total_max_attempts": 2},
        },
    }


def connect(connection: Any, *, reply_seconds: float) -> None:
    """Open a kombu connection if it is closed, trying each of its URLs once."""
    connection.ensure_connection(
        max_retries=max(len(connection.alt) - 1, 0),
        interval_start=0,
        reraise_as_library_errors=False,
    )
    _set_amqp_timeout(connection, reply_seconds)


def disconnect(connection: Any) -> None:
    """Drop a kombu connection after an error, without waiting for the broker. It can reconnect."""
    # The error that led here is the one to report.
    with suppress(Exception):
        _set_amqp_timeout(connection, 0.01)
        connection.collect()


def _set_amqp_timeout(connection: Any, seconds: float) -> None:
    # py-amqp has no timeout for declarations, and its read_timeout has no effect with TLS.
    if connection.connected and connection.transport.driver_name == "py-amqp":
        connection.connection.sock.settimeout(seconds)
