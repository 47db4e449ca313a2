"""A database that holds no jobs never stops ``migrate`` or a project's tests."""

from __future__ import annotations

from contextlib import ExitStack

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import connections
from django.db.migrations.recorder import MigrationRecorder

from django_pgjobs.routers import aliases_without_tables
from django_pgjobs.store.connections.roles import may_call_insert

pytestmark = pytest.mark.slow

LATIN1 = "ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0"


@pytest.fixture
def add_alias(db, django_db_blocker):
    """Return a function that adds an alias, with changes to the settings of ``default``."""
    with ExitStack() as stack:
        # Django blocks aliases that a test has not requested, and none can request these.
        stack.enter_context(django_db_blocker.unblock())

        def remove(alias):
            connections[alias].close()
            del connections[alias], connections.settings[alias]
            aliases_without_tables.discard(alias)

        def add(alias, **changes):
            connections.settings[alias] = connections["default"].settings_dict | changes
            stack.callback(remove, alias)

        yield add


@pytest.fixture
def create_database(conninfo):
    """Return a function that creates an empty database, and returns its name."""
    with psycopg.connect(conninfo, autocommit=True) as server:
        name = f"{server.info.dbname}_archive"

        def create(options=""):
            server.execute(f"CREATE DATABASE {name} {options}")
            return name

        yield create
        server.execute(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")


def migrate(*target):
    call_command("migrate", *target, database="archive", verbosity=0)


def execute(statement):
    with connections["archive"].cursor() as cursor:
        cursor.execute(statement)


def tables():
    return connections["archive"].introspection.table_names()


def assert_works_without_our_tables():
    migrate()

    assert "auth_group" in tables()
    assert "jobs_active" not in tables()
    # A test case with serialized_rollback reads every model that the routers allow.
    assert "auth.permission" in connections["archive"].creation.serialize_db_to_string()


@pytest.mark.parametrize("modules", [{}, {"django_pgjobs": None}], ids=["migrated", "unmigrated"])
def test_another_vendor(add_alias, tmp_path, settings, modules):
    add_alias("archive", ENGINE="django.db.backends.sqlite3", NAME=tmp_path / "db", OPTIONS={})
    settings.MIGRATION_MODULES = modules | {"app": None}

    call_command("migrate", database="archive", run_syncdb=bool(modules), verbosity=0)

    assert "auth_group" in tables()
    assert "jobs_active" not in tables()
    assert "auth.permission" in connections["archive"].creation.serialize_db_to_string()


def test_another_encoding(create_database, add_alias, capsys):
    add_alias("archive", NAME=create_database(LATIN1))

    call_command("migrate", "django_pgjobs", database="archive")

    assert "'archive' holds no jobs" in capsys.readouterr().out
    assert_works_without_our_tables()


def test_a_table_with_one_of_our_names_even_after_it_is_gone(create_database, add_alias):
    add_alias("archive", NAME=create_database())
    execute("CREATE TABLE limits ()")
    migrate("django_pgjobs")
    migrate("django_pgjobs", "0053")

    execute("DROP TABLE limits")

    assert_works_without_our_tables()


def test_a_database_that_may_get_jobs_later_gets_the_tables(create_database, add_alias):
    add_alias("archive", NAME=create_database())

    migrate("django_pgjobs")

    assert {"jobs_active", "enqueue_counts"} <= set(tables())
    assert may_call_insert(connections["archive"])


@pytest.mark.parametrize("job_alias", ["archive", "pooled"])
def test_the_job_database_is_refused_under_any_alias(
    create_database, add_alias, settings, job_alias
):
    name = create_database(LATIN1)
    add_alias("archive", NAME=name)
    add_alias("pooled", NAME=name)
    settings.PGJOBS = {"DATABASE": job_alias}

    with pytest.raises(CommandError, match="LATIN1"):
        migrate("django_pgjobs")

    assert not MigrationRecorder(connections["archive"]).applied_migrations()
