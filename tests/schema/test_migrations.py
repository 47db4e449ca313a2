"""The migration runs forward, and back to zero, in any schema and database."""

from __future__ import annotations

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import InternalError, connections

from tests.schema.migrating import (
    SQUASHED,
    address_of,
    alias,
    migrate,
    migrate_unsquashed,
    read_catalog,
    relations,
)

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
def test_any_other_backward_target_is_refused(transactional_db, alias):
    migrate(alias)
    made = read_catalog(address_of(alias))

    with pytest.raises(CommandError, match=r"forward only.*0055_workflows"):
        migrate(alias, SQUASHED)

    assert read_catalog(address_of(alias)) == made
    call_command("migrate", "django_pgjobs", database=alias, check_unapplied=True)


@pytest.mark.slow
def test_uninstalling_leaves_what_only_has_one_of_our_names(transactional_db, alias):
    migrate_unsquashed(alias, "0003_data_moves")
    with psycopg.connect(address_of(alias), autocommit=True) as connection:
        connection.execute("CREATE TABLE pgjobs_steps (id int, text text)")
        connection.execute("CREATE FUNCTION pgjobs_key() RETURNS int RETURN 1")

        migrate(alias, "zero")

        assert connection.execute("SELECT pgjobs_key()").fetchone() == (1,)
    assert relations(address_of(alias)) == [("pgjobs_steps", "r")]


@pytest.mark.slow
def test_uninstalling_drops_no_view_of_the_project_and_can_be_repeated(transactional_db, alias):
    migrate(alias)
    with psycopg.connect(address_of(alias), autocommit=True) as connection:
        connection.execute("CREATE VIEW report AS SELECT count(*) FROM jobs_completed")
        with pytest.raises(InternalError, match="report"):
            migrate(alias, "zero")
        connection.execute("DROP VIEW report")

    migrate(alias, "zero")

    assert relations(address_of(alias)) == []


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
    from django_pgjobs.store.claim.claiming import stage_jobs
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
