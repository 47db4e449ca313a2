"""Our own connections are opened by the project's database backend."""

from __future__ import annotations

import asyncio
import uuid

import psycopg
import pytest
from django.core.exceptions import ImproperlyConfigured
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


def test_the_projects_options_override_our_timeouts_but_not_our_name(configure):
    given = {}
    configure(
        OPEN=lambda usual, params: given.update(params) or usual(params),
        OPTIONS={"keepalives_idle": 99, "application_name": "shop"},
    )

    connect("default", "pgjobs test").close()

    assert (given["keepalives_idle"], given["application_name"]) == (99, "pgjobs test")
    assert (given["connect_timeout"], given["tcp_user_timeout"]) == (10, 20_000)


def test_a_mistake_in_the_settings_is_no_outage(monkeypatch):
    monkeypatch.setitem(connections["default"].settings_dict, "NAME", "x" * 64)

    with pytest.raises(ImproperlyConfigured):
        connect("default", "pgjobs test")


@pytest.mark.parametrize(
    ("pool", "size"),
    [
        (False, None),
        (True, 4),
        ({"min_size": 2, "max_size": None}, 2),
        ({"min_size": 2, "max_size": 9}, 9),
    ],
)
def test_the_size_of_djangos_pool_is_read_as_psycopg_does(monkeypatch, pool, size):
    monkeypatch.setitem(connections.settings["default"], "OPTIONS", {"pool": pool})

    assert backends.read_pool_sizes().get("default") == size
