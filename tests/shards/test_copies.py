"""A copy is adopted on all of its shards, or on none."""

from __future__ import annotations

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from django_pgjobs.models import ActiveJob
from django_pgjobs.models.internal import EnvironmentMark
from django_pgjobs.store.copies.origin import store_origin
from tests.app.jobs import noop
from tests.copies.databases import pretend_to_be_a_copy

from .conftest import ABROAD, AT_HOME, down, layout

UNCHANGED = ("production", 1)
ADOPTED = ("staging", 0)


@pytest.fixture(autouse=True)
def _copy(shards, settings):
    settings.PGJOBS = layout(ABROAD, ENVIRONMENT="staging")
    for alias, tenant in [("home", AT_HOME), ("eu", ABROAD)]:
        EnvironmentMark.objects.using(alias).create(id=1, name="production")
        noop.using(tenant=tenant).enqueue()


def marks_and_jobs():
    return [
        (EnvironmentMark.objects.using(alias).get().name, ActiveJob.objects.using(alias).count())
        for alias in ("home", "eu")
    ]


def adopt(*options):
    call_command("pgjobs_adopt_copy", "--no-input", *options)


def test_all_shards_are_adopted():
    adopt()

    assert marks_and_jobs() == [ADOPTED, ADOPTED]


def test_one_shard_with_the_sites_mark_protects_the_others():
    adopt("--shard=eu")

    with pytest.raises(CommandError, match="'eu'"):
        adopt()

    assert marks_and_jobs() == [UNCHANGED, ADOPTED]


def test_an_original_shard_is_not_adopted_with_a_copied_one(monkeypatch):
    # As outside a test run.
    monkeypatch.delattr("django.test.utils._TestState.saved_data")
    store_origin(connections["home"])
    pretend_to_be_a_copy("eu")

    with pytest.raises(CommandError, match=r"'eu'.*'home'.*--shard"):
        adopt()

    assert marks_and_jobs() == [UNCHANGED, UNCHANGED]
    adopt("--shard=eu")
    assert marks_and_jobs() == [UNCHANGED, ADOPTED]


def test_snapshots_of_all_shards_are_adopted(monkeypatch):
    monkeypatch.delattr("django.test.utils._TestState.saved_data")
    for alias in ("home", "eu"):
        store_origin(connections[alias])

    adopt()

    assert marks_and_jobs() == [ADOPTED, ADOPTED]


def test_nothing_changes_while_a_shard_is_down():
    with down("eu"), pytest.raises(CommandError, match="'eu'"):
        adopt()

    assert marks_and_jobs() == [UNCHANGED, UNCHANGED]


def test_a_locked_job_rolls_all_shards_back(addresses):
    with psycopg.connect(addresses["eu"]) as other:
        other.execute("SELECT FROM jobs_active FOR UPDATE")

        with pytest.raises(CommandError, match="lock"):
            adopt()

    assert marks_and_jobs() == [UNCHANGED, UNCHANGED]


def test_a_rename_reaches_all_shards():
    call_command("pgjobs_environment", "--rename-from=production")

    assert marks_and_jobs() == [("staging", 1), ("staging", 1)]
