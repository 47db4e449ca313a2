"""System checks of ``manage.py check``."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.core.checks import run_checks
from django.core.management import CommandError, call_command
from django.db import connections

from django_pgjobs.checks import check_settings
from tests.docs.blocks import DOCS, blocks_of

pytestmark = pytest.mark.quick

OURS = "django_pgjobs.routers.PgJobsRouter"


@pytest.fixture
def add_alias(monkeypatch):
    """Return a function that adds a database alias, which is never connected to."""
    added = []

    def add_alias(alias, engine):
        configured = {**connections.settings["default"], "ENGINE": engine}
        monkeypatch.setitem(connections.settings, alias, configured)
        added.append(alias)

    yield add_alias
    for alias in added:
        if hasattr(connections._connections, alias):
            del connections[alias]


def found():
    return [(message.id, message.msg, message.hint) for message in check_settings()]


def assert_reported(check_id, *parts):
    """Check that there is exactly one problem, and that its message or hint has each part."""
    ((found_id, message, hint),) = found()

    assert found_id == check_id
    for part in parts:
        assert part in f"{message} {hint}"


def test_a_project_without_the_setting_passes(settings):
    settings.PGJOBS = {}

    assert found() == []


@pytest.mark.django_db
def test_the_command_reports_what_the_checks_find(settings):
    settings.PGJOBS = {"CONCURENCY": 1}

    with pytest.raises(CommandError, match=r"pgjobs\.E001"):
        call_command("check")


@pytest.mark.parametrize(
    ("value", "parts"),
    [
        ({"CONCURENCY": 1}, ["'CONCURENCY'", "'CONCURRENCY'"]),
        ({"CONCURRENCY": 0}, ["PGJOBS['CONCURRENCY']", "0"]),
        ([], ["dict", "[]"]),
    ],
    ids=["key", "value", "type"],
)
def test_a_setting_that_would_raise_is_an_error(settings, value, parts):
    settings.PGJOBS = value

    assert_reported("pgjobs.E001", *parts)


@pytest.mark.parametrize("key", ["DATABASE", "LISTEN_DATABASE"])
def test_a_database_that_does_not_exist_is_an_error(settings, key):
    settings.PGJOBS = {key: "queue"}

    assert_reported("pgjobs.E002", f"PGJOBS[{key!r}]", "'queue'", "default")


def test_a_database_that_is_not_postgresql_is_an_error(settings, add_alias):
    add_alias("files", "django.db.backends.sqlite3")
    settings.PGJOBS = {"DATABASE": "files"}

    assert_reported("pgjobs.E003", "DATABASES['files']", "sqlite3", "PGJOBS['DATABASE']")


@pytest.mark.parametrize(
    ("retention", "ids"),
    [
        ("30", ["pgjobs.W005"]),
        ("3M", ["pgjobs.W005"]),
        ("1h", []),
        (0, ["pgjobs.W005"]),
        ("0", ["pgjobs.W005"]),
        ("0 days", []),
        (timedelta(0), []),
        (None, []),
    ],
)
def test_a_retention_with_a_mistaken_unit_is_a_warning(settings, retention, ids):
    settings.PGJOBS = {"HISTORY_RETENTION": retention}

    assert [id_ for id_, _, _ in found()] == ids


def test_another_database_without_a_router_is_a_warning(settings, add_alias):
    add_alias("jobs", "django.db.backends.postgresql")
    settings.PGJOBS = {"DATABASE": "jobs"}
    settings.DATABASE_ROUTERS = []

    assert_reported("pgjobs.W001", "'jobs'", OURS, "DATABASE_ROUTERS")


class SendsEverythingAway:
    def db_for_write(self, model, **hints):
        return "other"


class MigratesNothing:
    def allow_migrate(self, db, app_label, **hints):
        return False


@pytest.mark.parametrize("name", ["SendsEverythingAway", "MigratesNothing"])
def test_a_router_that_takes_our_models_away_is_a_warning(settings, name):
    settings.DATABASE_ROUTERS = [f"{__name__}.{name}"]

    assert [id_ for id_, _, _ in found()] == ["pgjobs.W001"]


def test_our_router_fixes_the_warning(settings, add_alias):
    add_alias("jobs", "django.db.backends.postgresql")
    settings.PGJOBS = {"DATABASE": "jobs"}
    settings.DATABASE_ROUTERS = [OURS, f"{__name__}.SendsEverythingAway"]

    assert found() == []


def test_checks_do_not_connect(settings, add_alias):
    """Without the django_db mark, any query would raise."""
    add_alias("jobs", "django.db.backends.postgresql")
    settings.PGJOBS = {"DATABASE": "jobs"}
    settings.DATABASE_ROUTERS = [OURS]

    check_settings()

    assert connections["jobs"].connection is None


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        (7, "not 7"),
        ([1], "[1]"),
        (["nowhere.at_all"], "'nowhere.at_all'"),
    ],
)
@pytest.mark.parametrize("key", ["MIDDLEWARE", "META_PROCESSORS"])
def test_an_invalid_dotted_path_is_an_error(settings, key, value, problem):
    settings.PGJOBS = {key: value}

    check = "pgjobs.E004" if value == ["nowhere.at_all"] else "pgjobs.E001"
    assert_reported(check, f"PGJOBS[{key!r}]", problem)


def warnings_of(check_id, *, deploy=False):
    messages = [one for one in run_checks(include_deployment_checks=deploy) if one.id == check_id]
    assert not any(message.is_serious() for message in messages)
    return [message.msg for message in messages]


def test_django_dbbackup_gets_a_warning_with_the_documented_step(tmp_path, monkeypatch, settings):
    assert warnings_of("pgjobs.W012") == []
    (tmp_path / "dbbackup").mkdir()
    monkeypatch.syspath_prepend(tmp_path)
    settings.INSTALLED_APPS = [*settings.INSTALLED_APPS, "dbbackup"]

    (hint,) = [one.hint for one in run_checks() if one.id == "pgjobs.W012"]

    blocks = blocks_of(DOCS / "operate/backups.md")
    assert hint.split('"')[1].split() in [block.code.split() for block in blocks]


def test_psycopg2_beside_psycopg_3_is_a_warning(tmp_path, monkeypatch):
    assert warnings_of("pgjobs.W002") == []
    (tmp_path / "psycopg2.py").touch()
    monkeypatch.syspath_prepend(tmp_path)

    assert len(warnings_of("pgjobs.W002")) == 1
