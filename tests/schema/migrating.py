"""An empty database to migrate."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest
from django.core.management import call_command
from django.db import connections
from django.db.migrations.executor import MigrationExecutor
from psycopg import conninfo as conninfos

from tests.fixtures.database import database

SQUASHED = "0001_squashed_0054"

RELATIONS = """
    SELECT pg_class.relname, pg_class.relkind::text
    FROM pg_class
    JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE nspname NOT IN ('pg_catalog', 'information_schema', 'pg_toast')
        AND relname NOT LIKE 'django_migrations%'
    UNION ALL
    SELECT typname, 'type' FROM pg_type WHERE typtype = 'e'
    ORDER BY 1, 2
"""


def relations(address):
    with psycopg.connect(address) as connection:
        return connection.execute(RELATIONS).fetchall()


@pytest.fixture
def alias(conninfo, django_db_blocker):
    """Return a Django alias, not ``default``, of a database without our tables."""
    with database(conninfo, "migrated", empty=True) as address, django_db_blocker.unblock():
        other = {
            **connections["default"].settings_dict,
            "NAME": conninfos.conninfo_to_dict(address)["dbname"],
        }
        connections.settings["other"] = other
        yield "other"
        connections["other"].close()
        del connections.settings["other"], connections["other"]


def address_of(alias):
    settings = connections[alias].settings_dict
    names = {"dbname": "NAME", "host": "HOST", "port": "PORT", "user": "USER"}
    return conninfos.make_conninfo(
        **{name: settings[key] for name, key in names.items() if settings[key]},
        **({"password": settings["PASSWORD"]} if settings["PASSWORD"] else {}),
    )


def migrate(alias, *target):
    call_command("migrate", "django_pgjobs", *target, database=alias, verbosity=0)


def migrate_unsquashed(alias, name):
    """Bring an empty database to a migration, as the release that ended with it did."""
    executor = MigrationExecutor(connections[alias])
    executor.loader.replace_migrations = False
    executor.loader.build_graph()
    executor.migrate([("django_pgjobs", name)])


#: Unused, and not in ``schema/``. The previous release's script of grants names them.
RETIRED = ("FUNCTION public.end_of_job(", "FUNCTION public.time_ago(")


def without_retired(catalog):
    return {line for line in catalog if not any(name in line for name in RETIRED)}


def read_catalog(address, scripts=()):
    """Return a line for each property of the objects in a database, after some scripts."""
    with psycopg.connect(address) as connection:
        for script in scripts:
            connection.execute(script)
        query = Path(__file__).with_name("catalog.sql").read_text()
        return {line for (line,) in connection.execute(query)}
