"""One migration creates a new database, and the old ones keep working."""

from __future__ import annotations

import psycopg
import pytest
from django.core.management import call_command
from django.db import connections
from django.db.migrations.executor import MigrationExecutor

from django_pgjobs.migrations._sql import read_sql
from django_pgjobs.store.ddl import read_ddl
from tests.fixtures.database import database
from tests.schema.migrating import (
    SQUASHED,
    address_of,
    alias,
    migrate,
    migrate_unsquashed,
    read_catalog,
    without_retired,
)

__all__ = ["alias"]

PROJECTS_MIGRATION = """
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", {!r})]
    operations = [migrations.RunSQL("SELECT pgjobs_enqueue('pay')")]
"""


@pytest.fixture
def described(transactional_db, conninfo):
    with database(conninfo, "described", empty=True) as address:
        return read_catalog(address, [read_ddl()])


def test_sqlmigrate_prints_the_frozen_file(db, capsys):
    call_command("sqlmigrate", "django_pgjobs", SQUASHED)

    assert read_sql(f"squashed/{SQUASHED}.up").strip() in capsys.readouterr().out


@pytest.mark.slow
def test_a_new_database_takes_one_step_and_has_only_todays_functions(described, alias):
    executor = MigrationExecutor(connections[alias])
    (migration, _), *_ = executor.migration_plan(executor.loader.graph.leaf_nodes("django_pgjobs"))

    migrate(alias)

    assert migration.name == SQUASHED
    assert without_retired(read_catalog(address_of(alias))) == described


@pytest.mark.slow
@pytest.mark.parametrize("is_finished", [True, False])
def test_unapplying_drops_the_cached_plans_of_all_releases(transactional_db, alias, is_finished):
    if is_finished:
        migrate(alias)
    else:
        migrate_unsquashed(alias, "0003_data_moves")
    with psycopg.connect(address_of(alias), autocommit=True) as connection:
        for name in ("pgjobs_plan_gone_0123abcd", "pgjobs_insert_job"):
            connection.execute(
                f"CREATE FUNCTION {name}() RETURNS job_status RETURN NULL::job_status"
            )
        connection.execute("CREATE FUNCTION pgjobs_plan_of_the_project() RETURNS int RETURN 1")

        migrate(alias, "zero")

        query = "SELECT proname FROM pg_proc WHERE pronamespace = 'public'::regnamespace"
        assert connection.execute(query).fetchall() == [("pgjobs_plan_of_the_project",)]


@pytest.fixture
def depend_on(transactional_db, settings, tmp_path, monkeypatch):
    """Return a function that gives an app of the project a migration that depends on ours."""

    def depend_on(name):
        package = tmp_path / f"depends_on_{name}"
        package.mkdir()
        (package / "__init__.py").touch()
        (package / "0001_pay.py").write_text(PROJECTS_MIGRATION.format(name))
        monkeypatch.syspath_prepend(tmp_path)
        settings.MIGRATION_MODULES = {"sessions": package.name}

    return depend_on


@pytest.mark.slow
@pytest.mark.parametrize(
    ("dependency", "is_upgraded"),
    [("0038_batch_periods", False), pytest.param("__first__", True, marks=pytest.mark.exhaustive)],
)
def test_a_project_may_depend_on_an_old_migration(depend_on, alias, dependency, is_upgraded):
    depend_on(dependency)
    if is_upgraded:
        migrate_unsquashed(alias, "0001_initial")

    call_command("migrate", "sessions", database=alias, verbosity=0)
    migrate(alias)

    with psycopg.connect(address_of(alias)) as connection:
        assert connection.execute("SELECT job_name FROM jobs_active").fetchall() == [("pay",)]
