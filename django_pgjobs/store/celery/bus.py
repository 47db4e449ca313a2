"""The table of Celery's commands, replies, events and Broadcast tasks."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from ..execute import Executor, execute, fetch_values, run

CHANNEL: Final = "pgjobs_celery_bus"


class BusMessage(NamedTuple):
    """A message to write. Receivers are notified of an urgent one, and poll for the others."""

    exchange: str
    routing_key: str
    payload: str
    is_urgent: bool


def write_bus(connection: Executor, messages: Sequence[BusMessage], *, after: int = 0) -> None:
    """Publish messages.

    The messages of a transaction are numbered in order. ``after`` must be at least the number of
    any message that this transaction has already written.
    """
    params = {
        "exchanges": [message.exchange for message in messages],
        "routing_keys": [message.routing_key for message in messages],
        "payloads": [message.payload for message in messages],
        "after": after,
        "channel": CHANNEL if any(message.is_urgent for message in messages) else None,
    }
    execute(connection, "celery_bus/write_bus", params)


def read_bus(
    connection: Executor, exchange: str, pattern: str, since: str | None
) -> tuple[str, list[str]]:
    """Return the current PostgreSQL snapshot, and the payloads committed after ``since``.

    Pass that snapshot as ``since`` next time. With None, reading starts now.
    """
    params = {"exchange": exchange, "pattern": pattern, "since": since}
    ((snapshot, payloads),) = run(connection, "celery_bus/read_bus", params)
    return snapshot, payloads


def prune_bus(connection: Executor, *, limit: int) -> int:
    """Delete old messages, and return their number."""
    return len(run(connection, "celery_bus/prune_bus", {"limit": limit}))


def may_command(connection: Executor) -> bool:
    """Return whether Celery's workers accept remote control commands from this database role."""
    return any(fetch_values(connection, "celery_bus/may_command", {}))
