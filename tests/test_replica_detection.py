"""Without our router, a handler's read is redirected only if it goes to a real replica."""

from __future__ import annotations

from contextlib import ExitStack

import psycopg
import pytest
from django.contrib.auth.models import Group
from django.db import OperationalError, connections, router

from django_pgjobs.store.connections import replicas
from django_pgjobs.testing import run_jobs
from tests.chaos.proxy import Proxy
from tests.routers import ReadsFromReplica
from tools.machine import free_port
from tools.postgres import PostgresServer


class WritesToPrimary(ReadsFromReplica):
    def db_for_write(self, model, **hints):
        return "primary" if model is Group else None


@pytest.fixture
def add_alias(tables, django_db_blocker):
    """Return a function that adds an alias, with changes to the settings of ``default``."""
    with ExitStack() as stack:
        # Django blocks aliases that a test has not requested, and none can request these.
        stack.enter_context(django_db_blocker.unblock())
        stack.callback(replicas._verdicts.clear)

        def add(alias, **changes):
            connections.settings[alias] = connections["default"].settings_dict | changes
            stack.callback(connections.settings.pop, alias)
            stack.callback(connections.__delitem__, connections[alias].alias)

        yield add


@pytest.fixture
def route(declare, settings):
    """Return a function that returns the alias from which a handler reads."""
    settings.DATABASE_ROUTERS = [ReadsFromReplica()]

    @declare
    def choose():
        return router.db_for_read(Group)

    def route():
        choose.enqueue()
        return run_jobs()[-1].result

    return route


def address_of(server):
    given = psycopg.conninfo.conninfo_to_dict(server.url())
    keys = ("host", "port", "user", "password")
    return {key.upper(): given.get(key, "") for key in keys} | {"NAME": "postgres"}


@pytest.mark.parametrize(
    ("changes", "alias"),
    [
        ({}, "default"),
        ({"NAME": "postgres"}, "replica"),
        ({"OPTIONS": {"options": "-c search_path=pg_catalog"}}, "replica"),
        ({"OPTIONS": {"assume_role": "pg_read_all_data"}}, "replica"),
        ({"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}, "replica"),
    ],
    ids=["same tables", "other database", "other schema", "other role", "other vendor"],
)
def test_only_an_alias_of_the_same_tables_is_replaced(add_alias, route, changes, alias):
    add_alias("replica", **changes)

    assert route() == alias
    assert router.db_for_read(Group) == "replica"


@pytest.mark.parametrize(("lasts", "alias"), [(0, "default"), (3600, "replica")])
def test_a_doubt_is_logged_once_and_expires(
    add_alias, route, monkeypatch, caplog, *, lasts, alias
):
    monkeypatch.setattr(replicas, "DOUBT_LASTS", lasts)
    add_alias("replica", OPTIONS={"assume_role": "pg_read_all_data"})
    assert [route(), route()] == ["replica"] * 2

    connections["replica"].settings_dict["OPTIONS"] = {}

    assert route() == alias
    assert caplog.text.count("['TEST']['MIRROR']") == 1


def test_the_servers_can_be_asked_from_the_event_loop(add_alias, declare, settings):
    @declare
    async def choose():
        return Group.objects.all().db

    add_alias("replica")
    settings.DATABASE_ROUTERS = [ReadsFromReplica()]
    choose.enqueue()

    assert run_jobs()[-1].result == "default"


def test_a_mirror_that_is_down_is_not_needed(add_alias, route):
    add_alias("replica", PORT=free_port(), TEST={"MIRROR": "default"})

    assert route() == "default"


def test_an_unknown_database_that_is_down_fails_the_read(add_alias, route):
    add_alias("replica", PORT=free_port())

    with pytest.raises(OperationalError, match="MIRROR"):
        route()


@pytest.mark.exhaustive
def test_a_standby_is_replaced_even_once_it_is_down_but_not_a_clone(add_alias, route, settings):
    with PostgresServer.ephemeral(settings={"fsync": False}) as primary:
        add_alias("primary", **address_of(primary))
        settings.DATABASE_ROUTERS = [WritesToPrimary()]
        with primary.standby() as standby:
            add_alias("replica", **address_of(standby))
            standby.stop()
            with pytest.raises(OperationalError):
                route()

            standby.start()
            assert route() == "primary"

            standby.stop()
            assert route() == "primary"

            standby.start()
            standby.promote()
            replicas._verdicts.clear()
            assert route() == "replica"


@pytest.mark.exhaustive
def test_a_readers_standby_is_recognized_after_a_failover_and_without_an_identifier(
    add_alias, route, settings, monkeypatch
):
    monkeypatch.setattr(replicas, "DOUBT_LASTS", 0)
    settings.DATABASE_ROUTERS = [WritesToPrimary()]
    with PostgresServer.ephemeral(settings={"fsync": False}) as primary:
        with psycopg.connect(primary.url(), autocommit=True) as connection:
            connection.execute("CREATE ROLE reader LOGIN PASSWORD 'reader'")
            connection.execute("REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC")
        add_alias("primary", **address_of(primary))
        with primary.standby() as standby, Proxy(primary.port) as endpoint:
            login = {"PORT": endpoint.port, "USER": "reader", "PASSWORD": "reader"}
            add_alias("replica", **address_of(primary) | login)
            assert route() == "replica"

            endpoint.redirect(standby.port)

            assert route() == "primary"
