"""Reindexer: bloated and invalid indexes are rebuilt, one at a time."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.maintenance.bloat import reindexer as module
from django_pgjobs.maintenance.bloat.reindexer import Reindexer
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.store.maintenance.indexes import UnfitIndex
from tests.worker.claims import fill


@pytest.fixture(autouse=True)
def _without_bloat(connection):
    """The rows that earlier tests have rolled back would bloat the indexes too."""
    connection.execute("TRUNCATE jobs_active")


@pytest.fixture
def reindexer():
    session = Session("default", "test reindex")
    keeper = Reindexer(session=session, least_bytes=100_000)
    yield keeper
    keeper.wait()


def rebuilt(reindexer, connection):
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
    """Shorten the lock timeout to a tenth of a second."""
    monkeypatch.setattr(module, "LOCK_TIMEOUT", timedelta(milliseconds=100))


@pytest.fixture
def bloated(connection):
    """Leave indexes sized for 5,000 jobs, of which 10 remain."""
    fill(connection, 0, 5_000)
    connection.execute("DELETE FROM jobs_active WHERE id % 500 <> 0")
    connection.execute("VACUUM jobs_active")


def test_bloated_indexes_are_rebuilt_one_at_a_time_largest_first(reindexer, connection, bloated):
    query = """
        SELECT indexrelid::regclass::text, pg_relation_size(indexrelid)
        FROM pg_index WHERE indrelid = 'jobs_active'::regclass
    """
    sizes = dict(connection.execute(query).fetchall())
    used = reindexer.session.connection

    first = rebuilt(reindexer, connection)
    second = rebuilt(reindexer, connection)

    assert len(first) == len(second) == 1
    assert used.closed
    assert first != second
    assert sizes[first[0]] == max(sizes.values())
    assert size_of(connection, first[0]) <= 16_384


def test_an_index_with_long_keys_is_not_rebuilt_repeatedly(reindexer, connection):
    fill(connection, 0, 5_000)
    connection.execute("VACUUM ANALYZE jobs_active")
    reindexer.entry_bytes = 1

    names = [name for _ in range(10) for name in rebuilt(reindexer, connection)]

    assert names
    assert len(names) == len(set(names))


def test_full_indexes_are_left_alone(reindexer, connection):
    fill(connection, 0, 5_000)
    connection.execute("VACUUM ANALYZE jobs_active")

    assert rebuilt(reindexer, connection) == ()


@pytest.mark.usefixtures("bloated", "impatient")
def test_the_leftover_of_an_interrupted_reindex_is_removed(reindexer, connection, connect, caplog):
    with connect(autocommit=False) as reader:
        reader.execute("SELECT FROM jobs_active")
        (name,) = rebuilt(reindexer, connection)
    assert any(log.levelname == "WARNING" and name in log.args for log in caplog.records)
    # The new or the old index, depending on the phase in which it waited for the reader.
    (leftover,) = invalid_indexes(connection)
    assert leftover in {f"{name}_ccnew", f"{name}_ccold"}

    assert rebuilt(reindexer, connection) == [leftover]

    assert invalid_indexes(connection) == []
    assert rebuilt(reindexer, connection)


@pytest.mark.usefixtures("bloated")
def test_no_rebuild_starts_during_a_long_transaction(reindexer, connection, connect):
    reindexer.longest = timedelta(0)
    with connect(autocommit=False) as reader:
        reader.execute("SELECT")
        assert rebuilt(reindexer, connection) == ()

    assert rebuilt(reindexer, connection)


def test_only_an_invalid_copy_counts_as_a_leftover():
    copies = ["a_ccnew", "a_ccold", "a_ccnew12", '"A_ccold1"']
    names = [*copies, "a", "a_ccnew_b"]

    assert [name for name in names if UnfitIndex(name, False, 1).is_leftover] == copies
    assert not UnfitIndex("a_ccnew", True, 1).is_leftover
