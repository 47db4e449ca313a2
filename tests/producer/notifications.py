"""Idle workers, and the notifications that they get."""

from __future__ import annotations

from contextlib import closing

import pytest

from tests.fixtures.workers import PATIENCE


def add_worker(connection, name: str, *, idle: bool = True, queue: str = "default") -> None:
    connection.execute(
        "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, started_at, "
        "heartbeat_at, channel, idle_since, idle_queues) VALUES "
        "(%s, 'host', 1, %s, 10, now(), now(), %s, CASE WHEN %s THEN now() END, %s)",
        [name, [queue], f"channel_{name}", idle, [queue] if idle else []],
    )


def notified(listener) -> list[str]:
    """Return the channels of the notifications that were committed since the last call."""
    # They arrive in the order of their commits, so none is still on its way after this one.
    listener.execute("LISTEN marker")
    listener.execute("NOTIFY marker")
    channels = []
    with closing(listener.notifies(timeout=PATIENCE)) as notifications:
        for notification in notifications:
            if notification.channel == "marker":
                return channels
            channels.append(notification.channel)
    pytest.fail("the marker did not arrive")


@pytest.fixture
def listen(connect):
    """Return a function that listens for workers, and returns one that lists who was notified."""
    listener = connect()

    def start(*names, queue="default"):
        for name in names:
            add_worker(listener, name, queue=queue)
            listener.execute(f"LISTEN channel_{name}")
        return lambda: notified(listener)

    return start
