"""Isolation of tests that commit."""

from __future__ import annotations

import re

from django.apps import apps
from django.contrib.auth.models import Group, Permission, User
from django.contrib.contenttypes.models import ContentType
from django.core.management import call_command
from django.core.management.color import no_style
from django.core.management.commands import flush
from django.core.management.sql import sql_flush
from django.db import connection
from django.db.models import Model
from django.test.utils import _TestState

from django_pgjobs.models import CompletedJob, JobAttempt
from tests import factories


def counts() -> dict[type[Model], int]:
    """Return how many rows each managed table has, of those that have any."""
    found = {model: model._base_manager.count() for model in managed()}
    return {model: count for model, count in found.items() if count}


def managed() -> list[type[Model]]:
    """Return the models whose tables belong to Django."""
    return [model for model in apps.get_models(include_auto_created=True) if model._meta.managed]


def test_nothing_of_a_test_is_left_for_the_next_one(transactional_db):
    before = counts()
    user = User.objects.create(username="somebody")
    user.groups.add(Group.objects.create(name="some"))
    user.user_permissions.add(Permission.objects.first())
    factories.pending_job()
    factories.dead_job()
    factories.CronScheduleFactory()

    call_command("flush", interactive=False)

    left = counts()
    assert left == {model: before[model] for model in (ContentType, Permission)}


def test_django_s_own_flush_empties_the_history_too(db):
    factories.dead_job()

    # In a transaction, which brings back the permissions.
    flush.Command().execute(
        database="default",
        interactive=False,
        verbosity=0,
        reset_sequences=False,
        allow_cascade=False,
        inhibit_post_migrate=True,
        force_color=False,
        no_color=True,
        skip_checks=True,
    )

    assert not CompletedJob.objects.exists()
    assert not JobAttempt.objects.exists()


def truncated(**options):
    (statement,) = sql_flush(no_style(), connection, **{"reset_sequences": False, **options})
    return set(re.findall(r'"(\w+)"', statement))


def test_a_test_run_truncates_only_those_of_our_tables_that_were_written(db):
    with connection.cursor() as cursor:
        cursor.execute(
            "TRUNCATE jobs_active, jobs_completed, job_attempts, limits, auth_user CASCADE"
        )
    assert not truncated() & {"jobs_active", "jobs_completed"}

    factories.pending_job()
    factories.dead_job()

    assert {"jobs_active", "jobs_completed", "auth_user"} <= truncated()
    assert "limits" not in truncated()
    assert "limits" in truncated(reset_sequences=True)


def test_an_empty_table_with_a_foreign_key_is_truncated_with_its_target(db):
    with connection.cursor() as cursor:
        cursor.execute("TRUNCATE tenant_config")
        cursor.execute(
            "ALTER TABLE tenant_config ADD FOREIGN KEY (tenant_id) REFERENCES auth_user"
        )

    assert "tenant_config" in truncated()


def test_every_table_is_truncated_outside_a_test_run(db, monkeypatch):
    monkeypatch.delattr(_TestState, "saved_data")

    assert truncated() == truncated(reset_sequences=True)
