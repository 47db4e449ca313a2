"""Migrating after a tool has dropped the tables of all models."""

from __future__ import annotations

import pytest
from django.core.management.base import CommandError
from django.db import connections

from tests.schema.migrating import address_of, alias, migrate, relations

__all__ = ["alias"]

pytestmark = pytest.mark.exhaustive


@pytest.fixture(autouse=True)
def holds_jobs(transactional_db, alias, settings):
    settings.PGJOBS = {"DATABASE": alias}


def query(alias, sql):
    with connections[alias].cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchall() if cursor.description else None


def drop_tables(alias, keep=None):
    tables = set(connections[alias].introspection.django_table_names(only_existing=True)) - {keep}
    query(alias, f"DROP TABLE {', '.join(tables)} CASCADE; DELETE FROM django_migrations")


@pytest.mark.slow
def test_migrate_replaces_only_its_own_leftovers(alias):
    migrate(alias)
    made = relations(address_of(alias))
    query(alias, "CREATE FUNCTION time_ago(integer) RETURNS integer LANGUAGE sql AS 'SELECT 1'")
    drop_tables(alias)

    migrate(alias)

    assert relations(address_of(alias)) == made
    assert query(alias, "SELECT time_ago(5), pgjobs_enqueue('a.b', '{}')") == [(1, 1)]


@pytest.mark.parametrize(
    ("table", "sql"),
    [
        ("queue_config", "INSERT INTO queue_config (queue_name) VALUES ('mail')"),
        ("archive", "CREATE TABLE archive AS SELECT 'dead'::job_status AS status"),
    ],
)
def test_migrate_changes_nothing_while_data_remains(alias, table, sql):
    migrate(alias)
    query(alias, sql)
    drop_tables(alias, keep=table)
    before = relations(address_of(alias)), query(alias, f"TABLE {table}")

    with pytest.raises(CommandError, match=f"may hold data(?s:.*){table}"):
        migrate(alias)

    assert (relations(address_of(alias)), query(alias, f"TABLE {table}")) == before


def test_a_projects_type_of_the_same_name_is_no_leftover(alias):
    query(alias, "CREATE TYPE job_status AS ENUM ('hired')")

    with pytest.raises(CommandError, match="job_status"):
        migrate(alias)

    assert query(alias, "SELECT 'hired'::job_status::text") == [("hired",)]
