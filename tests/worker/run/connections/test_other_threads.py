"""A thread that outlives its job, but is no slot, recovers from a dead connection."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from asgiref.sync import sync_to_async
from django.db import Error, connections, transaction

from django_pgjobs.store.finish.finishing import Success, UnsuccessfulEnding
from tests.worker.slots import become_read_only, configure, query, session, start_thread, write

__all__ = ["configure"]


def discard_connection():
    connections["default"].close()
    del connections["default"]


@pytest.fixture(params=["executor", "asyncio.run"])
def aside(request, configure):
    """Return a function that calls another in a long-lived thread."""
    with ThreadPoolExecutor(1) as executor:

        def call(function):
            if request.param == "executor":
                return executor.submit(function).result()
            return asyncio.run(sync_to_async(function)())

        call(discard_connection)
        yield call
        call(discard_connection)


@pytest.fixture
def run(aside):
    """Return a function that runs a job, which calls a function in that thread."""
    with ExitStack() as stack:
        slot = start_thread(stack)

        def run(function):
            def handler():
                return aside(function)

            return slot(handler)

        yield run


@pytest.fixture
def cut(connection):
    return lambda pid: connection.execute("SELECT pg_terminate_backend(%s, 30000)", [int(pid)])


@pytest.mark.parametrize("pool", [False, {"min_size": 1}], ids=["direct", "pool"])
@pytest.mark.parametrize("use", [session, write])
def test_the_next_job_gets_a_new_connection(run, cut, configure, use, pool):
    options = connections["default"].settings_dict["OPTIONS"]
    configure(CONN_MAX_AGE=0, OPTIONS=options | {"pool": pool})
    cut(run(session).result)

    assert isinstance(run(use), Success)


def test_a_working_connection_is_kept(run):
    assert run(session).result == run(session).result


def test_a_connection_to_a_former_primary_is_replaced(run):
    run(become_read_only)

    assert [type(run(write)) for _ in range(2)] == [UnsuccessfulEnding, Success]


def test_a_transaction_does_not_continue_on_a_new_connection(run, aside, cut):
    block = transaction.atomic()
    aside(block.__enter__)
    cut(aside(session))

    assert "terminat" in run(session).error_message
    aside(lambda: block.__exit__(Error, Error(), None))
    assert isinstance(run(session), Success)


def test_the_loss_of_a_session_lock_is_not_hidden(run, cut):
    run(lambda: query("SELECT pg_advisory_lock(1)"))
    cut(run(session).result)

    assert [type(run(session)) for _ in range(2)] == [UnsuccessfulEnding, Success]


def test_a_connection_that_threads_share_is_left_alone(run, aside, cut):
    aside(aside(lambda: connections["default"]).inc_thread_sharing)
    cut(run(session).result)

    assert isinstance(run(session), UnsuccessfulEnding)
