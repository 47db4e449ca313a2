"""Reindexer: bloated and invalid indexes are built again, one at a time."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.maintenance import reindexer as module
from django_pgjobs.maintenance.reindexer import Reindexer
from django_pgjobs.store.connections.sessions import Session
from tests.worker.claims import fill


@pytest.fixture
def reindexer():
    session = Session("default", "test reindex")
    keeper = Reindexer(session=session, least_bytes=100_000)
    yield keeper
    keeper.wait()


def mended(reindexer, connection):
    """Run it once; return the names of the indexes that were due."""
    report = reindexer.run_once(connection, batch_size=1)
    reindexer.wait()
    return report.touched


def size_of(connection, index):
    return connection.execute("SELECT pg_relation_size(%s::regclass)", [index]).fetchone()[0]


def invalid_indexes(connection):
    query = "SELECT indexrelid::regclass::text FROM pg_index WHERE NOT indisvalid"
    return [name for (name,) in connection.execute(query)]


@pytest.fixture
def impatient(monkeypatch):
    """Let it wait for others for a tenth of a second."""
    monkeypatch.setattr(module, "LOCK_TIMEOUT", timedelta(milliseconds=100))


@pytest.fixture
def bloated(connection):
    """Leave indexes of 5,000 jobs behind, of which there are 10."""
    fill(connection, 0, 5_000)
    connection.execute("DELETE FROM jobs_active WHERE id % 500 <> 0")
    connection.execute("VACUUM jobs_active")


def test_bloated_indexes_are_built_again_one_at_a_time(reindexer, connection, bloated):
    first = mended(reindexer, connection)
    second = mended(reindexer, connection)

    assert len(first) == len(second) == 1
    assert first != second
    assert size_of(connection, first[0]) <= 16_384


def test_an_index_with_long_keys_is_not_built_again_and_again(reindexer, connection):
    fill(connection, 0, 5_000)
    connection.execute("VACUUM ANALYZE jobs_active")
    reindexer.entry_bytes = 1

    names = [name for _ in range(10) for name in mended(reindexer, connection)]

    assert names
    assert len(names) == len(set(names))


def test_full_indexes_are_left_alone(reindexer, connection):
    fill(connection, 0, 5_000)
    connection.execute("VACUUM ANALYZE jobs_active")

    assert mended(reindexer, connection) == ()


@pytest.mark.usefixtures("bloated", "impatient")
def test_what_an_interrupted_reindex_has_left_is_removed(reindexer, connection, connect, caplog):
    with connect(autocommit=False) as reader:
        reader.execute("SELECT FROM jobs_active")
        (name,) = mended(reindexer, connection)
    assert "index not mended, will retry" in caplog.text
    # The new one or the old one: by when it had to wait for the reader.
    (leftover,) = invalid_indexes(connection)
    assert leftover in {f"{name}_ccnew", f"{name}_ccold"}

    assert mended(reindexer, connection) == [leftover]

    assert invalid_indexes(connection) == []
    assert mended(reindexer, connection)


@pytest.mark.usefixtures("bloated")
def test_nothing_is_begun_while_a_transaction_is_open_for_long(reindexer, connection, connect):
    reindexer.longest = timedelta(0)
    with connect(autocommit=False) as reader:
        reader.execute("SELECT")
        assert mended(reindexer, connection) == ()

    assert mended(reindexer, connection)
