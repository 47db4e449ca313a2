"""The migration runs forward and backward, in any schema and database."""

from __future__ import annotations

import psycopg
import pytest
from django.core.management import call_command
from django.db import connections

from tests.schema.migrating import address_of, alias, migrate, relations

__all__ = ["alias"]


@pytest.mark.slow
def test_reversing_leaves_nothing_and_reapplying_gives_the_same_schema(transactional_db, alias):
    migrate(alias)
    made = relations(address_of(alias))

    migrate(alias, "zero")

    assert relations(address_of(alias)) == []
    migrate(alias)
    assert relations(address_of(alias)) == made
    assert ("jobs_active", "r") in made


@pytest.mark.slow
def test_uninstalling_warns_of_unfinished_jobs(transactional_db, alias, capsys):
    migrate(alias)
    with psycopg.connect(address_of(alias)) as connection:
        connection.execute("SELECT pgjobs_enqueue('pay', '{}') FROM generate_series(1, 5)")
    assert not capsys.readouterr().err

    migrate(alias, "zero")

    assert "'other' (5)" in capsys.readouterr().err


@pytest.mark.slow
def test_a_database_for_tests_can_be_made_without_migrations(transactional_db, alias, settings):
    migrate(alias)
    made = relations(address_of(alias))
    migrate(alias, "zero")

    settings.MIGRATION_MODULES = {"django_pgjobs": None}
    for _ in range(2):
        call_command("migrate", "django_pgjobs", run_syncdb=True, database=alias, verbosity=0)

    assert relations(address_of(alias)) == made


@pytest.mark.exhaustive
def test_the_tables_go_to_the_first_schema_of_the_search_path(transactional_db, alias):
    with psycopg.connect(address_of(alias), autocommit=True) as connection:
        connection.execute("CREATE SCHEMA queue")
        connection.execute(
            f"ALTER DATABASE {connection.info.dbname} SET search_path = queue, public"
        )

    migrate(alias)

    with psycopg.connect(address_of(alias)) as connection:
        schemas = connection.execute(
            "SELECT DISTINCT relnamespace::regnamespace::text FROM pg_class "
            "WHERE relname ~ '^(job|queue_config|tenant_config|cron)'"
        ).fetchall()
    assert schemas == [("queue",)]


@pytest.mark.exhaustive
def test_the_tables_work_in_another_schema_of_another_alias(transactional_db, alias, settings):
    from django_pgjobs.models import ActiveJob
    from django_pgjobs.store.claim import stage_jobs
    from tests import factories

    with psycopg.connect(address_of(alias), autocommit=True) as connection:
        connection.execute("CREATE SCHEMA queue")
        connection.execute(
            f"ALTER DATABASE {connection.info.dbname} SET search_path = queue, public"
        )
    migrate(alias)
    settings.PGJOBS = {"DATABASE": alias}

    job = factories.pending_job()

    assert job._state.db == alias
    assert ActiveJob.objects.get().pk == job.pk
    assert stage_jobs(connections[alias], limit=10).staged == 0


def test_models_and_migrations_agree(db, capsys):
    call_command("makemigrations", "django_pgjobs", check=True, dry_run=True, verbosity=1)

    assert "No changes detected" in capsys.readouterr().out


def test_the_files_of_a_migration_come_in_pairs():
    from django_pgjobs.migrations._sql import FOLDER

    names = [path.name.removesuffix(".up.sql") for path in FOLDER.glob("*.up.sql")]

    assert names
    assert all((FOLDER / f"{name}.down.sql").exists() for name in names)
