"""What an idle site reads from its database is little, and doesn't grow with its history."""

from __future__ import annotations

import re
from datetime import UTC, timedelta
from tempfile import TemporaryFile

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.maintenance.inspector import Inspector
from django_pgjobs.maintenance.partitions import IdRangeKeeper, Partitioner
from django_pgjobs.maintenance.work_probe import WorkProbe
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.store.connections.sessions import SessionOptions, connect
from django_pgjobs.store.execute import LastResult, expecting_no_rows
from django_pgjobs.store.maintenance.partitions import PARTITIONED, create_partition
from django_pgjobs.store.maintenance.upkeep import find_maintenance_work
from django_pgjobs.store.sql.plans import function_name
from tests import factories


@pytest.fixture(params=[True, False], ids=["direct", "stateless"])
def session(request, tables):
    with connect("default", "test", SessionOptions(keeps_state=request.param)) as session:
        yield session


def trace(connection, call):
    """Return libpq's log of the messages of a call."""
    with TemporaryFile() as file:
        connection.pgconn.trace(file.fileno())
        try:
            call()
        finally:
            connection.pgconn.untrace()
        file.seek(0)
        return file.read().decode()


def bytes_received(connection, call):
    return sum(1 + int(length) for length in re.findall(r"\tB\t(\d+)\t", trace(connection, call)))


def test_more_partitions_add_no_rows(connection):
    today = factories.server_now().astimezone(UTC).date()
    services = [Partitioner(days_ahead=1, retention=timedelta(90)), IdRangeKeeper(), Inspector()]
    # The DEFAULT partition gets a closer look once it has held a row.
    factories.completed_job()

    def maintain():
        for service in services:
            service.run_once(connection, batch_size=100)
        read_health_data(connection, get_settings())

    def rows_with(ages):
        for age in ages:
            for table in PARTITIONED:
                day = today - timedelta(age)
                create_partition(connection, table=table, day=day, lock_timeout=timedelta(0))
        maintain()
        return trace(connection, maintain).count("\tDataRow")

    assert rows_with([1]) == rows_with(range(2, 6)) > 0


def test_a_look_that_finds_nothing_new_is_short(session):
    work_probe = WorkProbe()

    first, second = (bytes_received(session, lambda: work_probe.look(session)) for _ in range(2))

    assert second < 130 < first


def test_work_is_reported_for_as_long_as_it_lasts(session, connection):
    last = LastResult()

    def has_work():
        return ("reaper", True, None) in find_maintenance_work(session, last)

    assert not has_work()
    factories.running_job()
    assert has_work()
    assert has_work()
    connection.execute("DELETE FROM jobs_active")
    assert not has_work()


def test_a_look_behind_a_pooler_uses_the_cached_plan(pooled_alias):
    with connect(pooled_alias, "test", SessionOptions(keeps_state=False)) as pooled:
        sent = trace(pooled, lambda: find_maintenance_work(pooled))

        assert function_name("maintain/find_maintenance_work") in sent
        assert pooled.calls_functions


def test_repeated_checks_for_alerts_read_less_than_half(tables):
    watcher = Watcher(get_settings())
    try:
        first, second = (
            bytes_received(watcher._session.connection, watcher.step) for _ in range(2)
        )
    finally:
        watcher.resign()

    assert 0 < second < first / 2


def test_the_next_check_finds_a_problem_and_only_that_one_reads_it_twice(session):
    empty = set()
    found = []

    def check():
        with expecting_no_rows(session, empty):
            found.append(len(read_health_data(session, get_settings()).dead))

    def count_statements():
        return trace(session, check).count('CommandComplete\t "SELECT')

    check()
    check()
    factories.dead_job()
    first, second = count_statements(), count_statements()
    plain = trace(session, lambda: read_health_data(session, get_settings()))

    assert found == [0, 0, 1, 1]
    assert first > second == plain.count('CommandComplete\t "SELECT')
