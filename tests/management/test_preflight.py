"""Preflight checks: commands explain in one line why they cannot start."""

from __future__ import annotations

import json
import logging

import pytest
from django.core.management import CommandError, call_command
from django.db import connections
from django.db.migrations.recorder import MigrationRecorder

from django_pgjobs.utils.terminal import log_to_stderr


@pytest.fixture
def unmigrated(tables):
    """Make our migrations look as if they had not been applied."""
    recorder = MigrationRecorder(connections["default"])
    applied = list(recorder.migration_qs.filter(app="django_pgjobs"))
    recorder.migration_qs.filter(app="django_pgjobs").delete()
    yield
    recorder.migration_qs.bulk_create(applied)


@pytest.fixture
def unreachable(tables, settings):
    """Point the database at a port on which nothing listens."""
    connection = connections["default"]
    port = connection.settings_dict["PORT"]
    connection.close()
    connection.settings_dict["PORT"] = "1"
    yield
    connection.settings_dict["PORT"] = port


@pytest.mark.parametrize(
    "command",
    [["pgjobs_worker"], ["pgjobs_maintain"], ["pgjobs_maintain", "--once"], ["pgjobs_explain"]],
    ids=" ".join,
)
def test_a_missing_migration_is_named(unmigrated, command):
    with pytest.raises(CommandError, match=r"0001_squashed.*manage\.py migrate"):
        call_command(*command)


@pytest.mark.parametrize(
    "command", [["pgjobs_maintain", "--once"], ["pgjobs_explain"]], ids=" ".join
)
def test_an_unreachable_server_is_reported_in_one_line(unreachable, command):
    with pytest.raises(CommandError) as refused:
        call_command(*command)

    assert "'default'" in str(refused.value)
    assert "\n" not in str(refused.value)


@pytest.mark.slow
def test_maintenance_reports_failures_in_one_line(connection):
    connection.execute("ALTER TABLE cron_runs RENAME TO elsewhere")
    try:
        with pytest.raises(CommandError) as failed:
            call_command("pgjobs_maintain", "--once")
    finally:
        connection.execute("ALTER TABLE elsewhere RENAME TO cron_runs")

    message = str(failed.value)
    assert "\n" not in message
    assert 'relation "cron_runs" does not exist' in message


@pytest.mark.parametrize("fault", ["unmigrated", "unreachable"])
def test_health_prints_json_even_on_errors(tables, request, fault, capsys):
    request.getfixturevalue(fault)

    with pytest.raises(SystemExit) as ended:
        call_command("pgjobs_health")

    answer = json.loads(capsys.readouterr().out)
    assert ended.value.code == 1
    assert answer["is_healthy"] is False
    assert len(answer["problems"]) == 1


def test_without_a_logging_configuration_lines_go_to_the_terminal(monkeypatch):
    logger = logging.getLogger("django_pgjobs")
    monkeypatch.setattr(logger, "handlers", [])
    monkeypatch.setattr(logger, "propagate", False)
    level = logger.level
    logger.setLevel(logging.NOTSET)
    try:
        log_to_stderr()
        log_to_stderr()

        assert len(logger.handlers) == 1
        assert logger.isEnabledFor(logging.INFO)
    finally:
        logger.setLevel(level)


def test_a_level_that_the_project_has_set_is_kept(monkeypatch):
    logger = logging.getLogger("django_pgjobs")
    monkeypatch.setattr(logger, "handlers", [])
    monkeypatch.setattr(logger, "propagate", False)
    level = logger.level
    logger.setLevel(logging.ERROR)
    try:
        log_to_stderr()

        assert logger.level == logging.ERROR
    finally:
        logger.setLevel(level)


def test_a_logging_configuration_is_left_alone(monkeypatch):
    logger = logging.getLogger("django_pgjobs")
    own = logging.NullHandler()
    monkeypatch.setattr(logger, "handlers", [own])

    log_to_stderr()

    assert logger.handlers == [own]
