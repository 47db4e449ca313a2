"""Hold back vacuum, move epochs, and measure what claims read meanwhile."""

from __future__ import annotations

from datetime import timedelta

import psycopg
import pytest

from django_pgjobs.maintenance.bloat.epochs import EpochKeeper
from django_pgjobs.store.connections.sessions import connect as connect_worker
from django_pgjobs.store.maintenance.epochs import read_epochs
from django_pgjobs.store.sql import statement

CLAIM = {
    "queue": "default",
    "tenant_id": 0,
    "worker_id": "w",
    "limit": 1,
    "walked": 16,
    "lease": timedelta(minutes=5),
    "after_tenant": -1,
    "carry": 0,
    "mean_weight": 10.0,
    "offset": 0.5,
    "default_weight": 10,
    "first_takes_all": False,
    "only_alone": False,
    "slot_use": None,
    "now": None,
}

ENQUEUE = """
    INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name)
    SELECT last_value, now(), now(), 'pending', 'tests.noop' FROM jobs_epoch RETURNING id
"""


@pytest.fixture
def forgotten(connect):
    """Return a connection that has been left in a transaction with a snapshot."""
    other = connect()
    other.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    other.execute("SELECT 1")
    return other


def claims(connection, count: int) -> None:
    """Count claims, each in a transaction of its own, as workers do."""
    for _ in range(count):
        connection.execute("SELECT nextval('jobs_fence')")


def keeper(claims_per_epoch: int = 10) -> EpochKeeper:
    return EpochKeeper(claims_per_epoch=claims_per_epoch)


def live(connection) -> tuple[int, int]:
    epochs = read_epochs(connection)
    return epochs.epoch_low, epochs.epoch


def running(connection) -> tuple[int, int]:
    epochs = read_epochs(connection)
    return epochs.running_epoch_low, epochs.running_epoch


def pages(name: str, values: dict[str, object]) -> int:
    """Return how many pages a statement reads, and undo what it does."""
    # As a worker's connection plans it.
    with connect_worker("default", "test") as worker:
        cursor = psycopg.ClientCursor(worker)
        # A session also reads hundreds of catalog pages: the first time, and whenever DDL in any
        # database of the server resets its caches. So the lowest count is the statement's own.
        counts = []
        for _ in range(10):
            with worker.transaction(force_rollback=True):
                explain = f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {statement(name)}"
                plan = cursor.execute(explain, values).fetchone()[0][0]["Plan"]
            counts.append(plan["Shared Hit Blocks"] + plan["Shared Read Blocks"])
    return min(counts)


@pytest.fixture
def keep(connection, forgotten) -> EpochKeeper:
    """Return a keeper that has already run while something holds back vacuum."""
    keep = keeper()
    keep.run_once(connection, batch_size=100)
    return keep
