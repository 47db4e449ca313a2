"""A job's database connection is as healthy as a request's, whatever happened before it."""

from __future__ import annotations

import logging
from contextlib import ExitStack, nullcontext, suppress
from time import monotonic

import pytest
from django.db import DatabaseError, connection, connections, transaction

from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.worker.run.connections import cleanup as connection_cleanup
from django_pgjobs.worker.startup_checks import warn_of_small_pools
from tests.monitoring.findings import findings
from tests.worker.registries import declaring, options
from tests.worker.slots import (
    become_read_only,
    configure,
    query,
    session,
    start_loop,
    start_thread,
    write,
)

__all__ = ["configure"]


@pytest.fixture(params=[start_thread, start_loop], ids=["threads", "async"])
def new_slot(request, configure):
    """Return a function that starts a slot, which runs a function as a job."""
    with ExitStack() as stack:
        yield lambda: request.param(stack)


def session_of(run):
    outcome = run(session)
    assert isinstance(outcome, Success)
    return outcome.result


def test_a_healthy_connection_is_kept_even_after_bad_data(new_slot):
    def divide():
        query("SELECT 1 / 0")

    run = new_slot()
    first = session_of(run)

    run(divide)

    assert session_of(run) == first


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic], ids=["plain", "atomic"])
def test_a_connection_that_had_an_error_is_replaced(new_slot, block):
    def fail():
        with suppress(DatabaseError), block():
            query("SELECT * FROM missing")

    run = new_slot()
    first = session_of(run)

    run(fail)

    assert session_of(run) != first


def test_an_error_that_the_monitor_cannot_see_counts_too(new_slot):
    def fail():
        with connection.cursor() as cursor:
            cursor.callproc("missing")

    run = new_slot()
    first = session_of(run)

    run(fail)

    assert session_of(run) != first


def test_a_connection_that_expires_between_jobs_is_replaced(new_slot):
    wrappers = []

    def remember():
        wrappers.append(connections["default"])

    run = new_slot()
    first = session_of(run)
    run(remember)

    wrappers[0].close_at = monotonic()

    assert session_of(run) != first


def test_a_connection_that_is_cut_between_jobs_is_replaced(new_slot, configure, connect):
    configure(CONN_HEALTH_CHECKS=True)
    run = new_slot()
    first = session_of(run)

    connect().execute("SELECT pg_terminate_backend(%s, 60000)", [int(first)])

    assert session_of(run) != first


def test_a_failover_costs_one_attempt_however_many_slots_are_read_only(new_slot):
    one, other = new_slot(), new_slot()
    one(become_read_only)
    other(become_read_only)

    assert not isinstance(one(write), Success)

    assert isinstance(one(write), Success)
    assert isinstance(other(write), Success)


def test_a_failover_replaces_every_connection_of_djangos_pool(new_slot, configure):
    configure(CONN_MAX_AGE=0, OPTIONS={"pool": {"min_size": 2}})
    connection.pool.open()
    with connection.pool.connection() as one, connection.pool.connection() as other:
        for pooled in (one, other):
            pooled.execute("SET default_transaction_read_only = on")
    run = new_slot()

    assert [isinstance(run(write), Success) for _ in range(3)] == [False, True, True]


@pytest.mark.parametrize(
    ("pool", "declared", "warned"),
    [
        (False, [], []),
        (True, [], [("default", 4, 7)]),
        ({"min_size": 7}, [], []),
        ({"min_size": 2, "max_size": 7}, [], []),
        ({"max_size": 7}, declaring(is_async=True), [("default", 7, 8)]),
    ],
)
def test_a_worker_warns_of_a_pool_smaller_than_its_threads(
    monkeypatch, caplog, pool, declared, warned
):
    monkeypatch.setitem(connections.settings["default"], "OPTIONS", {"pool": pool})

    with caplog.at_level(logging.WARNING):
        warn_of_small_pools(options(), declared)

    assert [record.args for record in caplog.records] == warned


@pytest.mark.parametrize(
    ("size", "chosen", "is_found"),
    [(9, {"CONCURRENCY": 10}, True), (17, {"CONCURRENCY": 10}, False), (9, {}, False)],
)
def test_the_doctor_finds_a_pool_smaller_than_the_threads(
    configure, settings, size, chosen, is_found
):
    settings.PGJOBS = chosen
    configure(CONN_MAX_AGE=0, OPTIONS={"pool": {"min_size": 1, "max_size": size}})

    try:
        assert ("pool" in findings()) == is_found
    finally:
        connection.close()


@pytest.mark.parametrize(
    ("start", "statement", "warnings"),
    [
        (start_loop, "SELECT set_config('app.tenant', '7', false)", 1),
        (start_loop, "SELECT set_config('app.tenant', '7', true)", 0),
        (start_loop, "SET work_mem = '7MB'", 0),
        (start_thread, "SELECT set_config('app.tenant', '7', false)", 0),
    ],
)
def test_a_tenant_on_a_shared_session_gets_one_warning(
    configure, caplog, start, statement, warnings
):
    def choose_tenant():
        query(statement)

    connection_cleanup._warn_of_shared_session.cache_clear()
    with ExitStack() as stack:
        run = start(stack)
        assert all(isinstance(run(choose_tenant), Success) for _ in range(2))

    assert caplog.text.count("row-level security") == warnings
