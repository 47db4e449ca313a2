"""An empty database to migrate."""

from __future__ import annotations

import psycopg
import pytest
from django.core.management import call_command
from django.db import connections
from psycopg import conninfo as conninfos

from tests.fixtures.database import database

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
