"""Our own connections are opened by the project's database backend."""

from __future__ import annotations

import asyncio
import uuid

import psycopg
import pytest
from django.db import connections
from psycopg_pool import ConnectionPool

from django_pgjobs.store.connections import backends
from django_pgjobs.store.connections.sessions import SessionOptions, connect

NAME = "SELECT current_setting('application_name')"


@pytest.fixture
def configure(tables, monkeypatch):
    """Return a function that selects the wrapped backend, with further settings."""
    monkeypatch.setattr(backends, "_pooling_engines", set())

    def configure(**values):
        for key, value in {"ENGINE": "tests.store.wrapped_backend", **values}.items():
            monkeypatch.setitem(connections["default"].settings_dict, key, value)

    yield configure
    monkeypatch.undo()


@pytest.mark.parametrize("keeps_state", [True, False], ids=["direct", "pooled"])
def test_get_new_connection_can_supply_the_credentials(configure, keeps_state):
    user = connections["default"].settings_dict["USER"]
    configure(USER="stale", OPEN=lambda usual, params: usual(params | {"user": user}))

    with connect("default", "pgjobs test", SessionOptions(keeps_state=keeps_state)) as session:
        assert session.execute(NAME).fetchone() == ("pgjobs test",)
        # Django's adapters would return text.
        assert session.execute("SELECT '[1]'::jsonb").fetchone() == ([1],)


def test_a_backend_may_connect_by_itself_and_run_statements(configure):
    def open_itself(usual, params):
        opened = psycopg.connect(**params)
        opened.execute("SET work_mem = '7MB'")
        return opened

    configure(OPEN=open_itself)

    with connect("default", "pgjobs test") as session:
        assert session.execute("SHOW work_mem").fetchone() == ("7MB",)


def test_a_backend_that_fails_counts_as_an_outage(configure):
    def fail(usual, params):
        raise TimeoutError(token)

    token = uuid.uuid4().hex
    configure(OPEN=fail)

    with pytest.raises(psycopg.OperationalError, match=token):
        connect("default", "pgjobs test")


def test_a_connection_can_be_opened_in_an_event_loop(tables):
    async def scrape():
        with connect("default", "pgjobs test") as session:
            return session.execute(NAME).fetchone()

    assert asyncio.run(scrape()) == ("pgjobs test",)


def test_the_backend_is_used_but_djangos_pool_is_not(configure):
    opened = []

    def note(usual, params):
        opened.append(usual(params))
        return opened[-1]

    connections["default"].close()
    configure(OPEN=note, OPTIONS={"pool": True})

    connect("default", "pgjobs test").close()

    assert len(opened) == 1
    assert "default" not in connections["default"]._connection_pools


def test_a_pool_of_the_backend_gets_its_connection_back_and_is_not_asked_again(
    configure, conninfo
):
    with ConnectionPool(conninfo, min_size=1, open=False) as pool:
        configure(OPEN=lambda usual, params: pool.getconn(), CLOSE=pool.putconn)

        for _ in range(2):
            with connect("default", "pgjobs test") as session:
                assert session.execute(NAME).fetchone() == ("pgjobs test",)

        stats = pool.get_stats()
        assert (stats["requests_num"], stats["pool_available"]) == (1, 1)
