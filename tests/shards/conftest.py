"""Shard fixtures: databases in addition to the project's own, on its server or on others."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import psycopg
import pytest
from django.db import connections
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.recorder import MigrationRecorder

from django_pgjobs.migrations._sql import make_tables
from django_pgjobs.store.shards.ids import number_shard
from tests.fixtures.database import database, empty_tables
from tools.machine import free_port

ROUTERS = ["django_pgjobs.routers.PgJobsRouter"]

#: Tenants. The second lives on "eu", until a test moves it.
AT_HOME, ABROAD = 1, 7


def layout(*abroad: int, **more) -> dict:
    """Return PGJOBS of two shards, "home" and "eu"."""
    eu = {"NUMBER": 3, "TENANTS": list(abroad), "QUEUES": ["events"]}
    return {"DATABASE": "home", "SHARDS": {"eu": eu}, **more}


@contextmanager
def alias_for(alias: str, address: str) -> Iterator[None]:
    """Make a database known to Django."""
    given = psycopg.conninfo.conninfo_to_dict(address)
    keys = {
        "NAME": "dbname",
        "HOST": "host",
        "PORT": "port",
        "USER": "user",
        "PASSWORD": "password",
    }
    own = {key: given.get(name, "") for key, name in keys.items()}
    connections.settings[alias] = connections["default"].settings_dict | own
    try:
        yield
    finally:
        connections[alias].close()
        del connections[alias], connections.settings[alias]


@contextmanager
def down(alias: str) -> Iterator[None]:
    """Make a shard refuse connections."""
    connection = connections[alias]
    connection.close()
    port, connection.settings_dict["PORT"] = connection.settings_dict["PORT"], free_port()
    try:
        yield
    finally:
        connection.settings_dict["PORT"] = port


def make_shard(address: str, alias: str, number: int) -> None:
    """Turn a database into a shard as ``migrate`` does, but faster."""
    with alias_for(alias, address):
        make_tables(connections[alias])
        for app, name in MigrationLoader(None).disk_migrations:
            if app == "django_pgjobs":
                MigrationRecorder(connections[alias]).record_applied(app, name)
        number_shard(connections[alias], number)
        if not number:
            # As after an upgrade from format 1, which leaves the columns in another order.
            with connections[alias].cursor() as cursor:
                cursor.execute(
                    "ALTER TABLE jobs_active DROP cancel_reason, ADD cancel_reason text"
                )
                cursor.execute("ALTER TABLE jobs_completed DROP log, ADD log text")


@pytest.fixture(scope="module")
def addresses(conninfo, django_db_blocker) -> Iterator[dict[str, str]]:
    """Return the connection strings of two shards. Not "default": its ids stay as they are."""
    with ExitStack() as stack:
        made = {alias: stack.enter_context(database(conninfo, alias)) for alias in ("home", "eu")}
        with django_db_blocker.unblock():
            make_shard(made["home"], "home", 0)
            make_shard(made["eu"], "eu", 3)
        yield made


@pytest.fixture
def shards(addresses, db, settings, django_db_blocker) -> Iterator[None]:
    """Give the project two shards, on which a test commits."""
    with ExitStack() as stack:
        # Django blocks aliases that a test has not requested, and none can request these.
        stack.enter_context(django_db_blocker.unblock())
        for alias, address in addresses.items():
            stack.callback(empty_tables, address)
            stack.enter_context(alias_for(alias, address))
        settings.DATABASE_ROUTERS = ROUTERS
        settings.PGJOBS = layout(ABROAD)
        yield
