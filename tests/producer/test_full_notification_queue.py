"""A full notification queue, caused by an idle listener of another application."""

from __future__ import annotations

import os

import psycopg
import pytest

from django_pgjobs.store.enqueue import enqueue_job_and_wake, wake_workers
from tests.fixtures.database import database
from tests.producer.database_errors import FILL, USAGE, fill
from tests.store.calls import new_job
from tools.postgres import PostgresServer

# Before PostgreSQL 17, the queue size is fixed at 8 GB.
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        os.environ.get("PGJOBS_TEST_PG_VERSION") in {"15", "16"}, reason="too much to fill"
    ),
]


@pytest.fixture(scope="module")
def address():
    """Return the URL of a database on a server with the smallest possible notification queue."""
    with (
        PostgresServer.ephemeral(
            settings={"fsync": False, "shared_buffers": "16MB", "max_notify_queue_pages": 64}
        ) as server,
        database(server.url(), "full") as address,
    ):
        yield address


@pytest.fixture
def connection(address):
    with psycopg.connect(address, autocommit=True) as connection:
        connection.execute(
            "INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, started_at, "
            "heartbeat_at, channel, idle_since, idle_queues) VALUES ('sleeper', 'host', 1, "
            "'{default}', 10, now(), now(), 'ours', now(), '{default}')"
        )
        yield connection
        connection.execute("DELETE FROM job_workers")


@pytest.fixture
def listener(address):
    """Return a connection that listens, and has been left in a transaction."""
    with psycopg.connect(address, autocommit=True) as listener:
        listener.execute("LISTEN theirs")
        listener.execute("BEGIN")
        listener.execute("SELECT 1")
        yield listener


def test_a_plain_notify_fails(connection, listener):
    fill(connection)

    with pytest.raises(psycopg.errors.ProgramLimitExceeded):
        connection.execute(FILL, [50])


def test_an_enqueue_still_succeeds(connection, listener):
    fill(connection)

    with connection.transaction():
        connection.execute("CREATE TABLE orders AS SELECT 1 AS id")
        assert wake_workers(connection, queue="default", count=1) == 0
        _, notified = enqueue_job_and_wake(connection, new_job())

    assert notified == 0
    assert connection.execute("SELECT id FROM orders").fetchone() == (1,)


def test_workers_are_woken_again_once_the_queue_has_room(connection, listener):
    fill(connection)
    listener.execute("COMMIT")
    listener.execute("UNLISTEN *")
    # The queue is cleaned up as it is used.
    connection.execute("LISTEN ours")
    for _ in range(100):
        if connection.execute(USAGE).fetchone()[0] < 0.5:
            break

    assert wake_workers(connection, queue="default", count=1) == 1
