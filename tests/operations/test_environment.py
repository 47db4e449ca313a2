"""The environment mark: who stores it, who is refused, and how a site renames itself."""

from __future__ import annotations

from contextlib import closing

import psycopg
import pytest
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.core.management.sql import emit_post_migrate_signal

from django_pgjobs.conf import PgJobsSettings, get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.models.internal import EnvironmentMark
from django_pgjobs.monitoring.database.schema import explain_unusable
from django_pgjobs.store.connections.sessions import EnvironmentSession
from django_pgjobs.store.copies.environment import explain_environment_mismatch
from tests import factories


def mark(name):
    if name:
        EnvironmentMark.objects.create(id=1, name=name)


@pytest.mark.parametrize(
    ("stored", "setting", "is_usable"),
    [
        ("", "", True),
        ("", "production", True),
        ("production", "production", True),
        ("production", "staging", False),
        ("production", "", False),
    ],
)
@pytest.mark.quick
def test_only_another_environments_mark_is_refused(db, settings, stored, setting, is_usable):
    settings.PGJOBS = {"ENVIRONMENT": setting}
    mark(stored)

    assert (explain_unusable("default") is None) == is_usable


def test_migrate_stores_only_the_first_name(db, settings, monkeypatch):
    # As outside a test run.
    monkeypatch.delattr("django.test.utils._TestState.saved_data")

    for name in ("", "production", "staging", ""):
        settings.PGJOBS = {"ENVIRONMENT": name}
        emit_post_migrate_signal(0, False, "default")

    assert EnvironmentMark.objects.get().name == "production"


def test_a_test_database_is_not_marked(db, settings):
    settings.PGJOBS = {"ENVIRONMENT": "production"}

    emit_post_migrate_signal(0, False, "default")

    assert not EnvironmentMark.objects.exists()


def test_a_session_checks_the_mark_each_time_it_connects(tables, settings):
    settings.PGJOBS = {"ENVIRONMENT": "staging"}
    with closing(EnvironmentSession(get_settings(), "test")) as session:
        session.connection.close()
        mark("production")

        with pytest.raises(psycopg.OperationalError, match="'production'"):
            session.connection.execute("SELECT 1")

        EnvironmentMark.objects.update(name="staging")
        assert session.connection.execute("SELECT 1").fetchone() == (1,)


def test_maintenance_refuses_a_copy_that_it_reaches_after_startup(tables):
    maintainer = Maintainer.from_settings(get_settings(), registry)
    mark("production")

    errors = maintainer.run_once()

    assert errors
    assert all("'production'" in str(error) for error in errors.values())


def test_a_role_needs_no_new_grant(connection):
    mark("production")
    role = f"{connection.info.dbname}_ungranted"
    with connection.transaction(force_rollback=True):
        connection.execute(f"CREATE ROLE {role}; SET LOCAL ROLE {role}")
        assert explain_environment_mismatch(connection, "default", "production") is None
        assert "'production'" in explain_environment_mismatch(connection, "default", "")

        connection.execute("RESET ROLE; REVOKE ALL ON pgjobs_environment FROM PUBLIC")
        connection.execute(f"SET LOCAL ROLE {role}")
        assert explain_environment_mismatch(connection, "default", "") is None
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            explain_environment_mismatch(connection, "default", "staging")


def test_a_rename_keeps_the_jobs_and_can_be_repeated(db, settings):
    settings.PGJOBS = {"ENVIRONMENT": "live"}
    mark("production")
    factories.pending_job()

    for _ in range(2):
        call_command("pgjobs_environment", "--rename-from=production")

    assert EnvironmentMark.objects.get().name == "live"
    assert ActiveJob.objects.exists()
    assert AuditEntry.objects.get(act="mark environment").details == {"previous": "production"}


@pytest.mark.parametrize(
    ("setting", "options"),
    [
        ("preview", ["--rename-from=staging"]),
        ("preview", ["--rename-from="]),
        ("", ["--rename-from=production"]),
        ("live", ["--rename-from=production", "--clear"]),
    ],
)
def test_a_mistaken_rename_keeps_the_mark(db, settings, setting, options):
    settings.PGJOBS = {"ENVIRONMENT": setting}
    mark("production")

    with pytest.raises(CommandError):
        call_command("pgjobs_environment", *options)

    assert EnvironmentMark.objects.get().name == "production"


@pytest.mark.parametrize("name", ["a\x00b", "x" * 201, ["production"]])
def test_an_invalid_name_is_refused(name):
    with pytest.raises(ImproperlyConfigured, match="ENVIRONMENT"):
        PgJobsSettings.from_mapping({"ENVIRONMENT": name})
