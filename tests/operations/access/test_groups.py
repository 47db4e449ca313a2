"""Predefined auth groups."""

from __future__ import annotations

import json

import pytest
from django.contrib.auth.models import Group
from django.core.management import CommandError, call_command
from django.db import connection

pytestmark = pytest.mark.django_db


def test_the_command_creates_three_groups():
    call_command("pgjobs_groups", verbosity=0)

    rights = {
        group.name: set(group.permissions.values_list("codename", flat=True))
        for group in Group.objects.all()
    }

    viewers, operators = rights["Job viewers"], rights["Job operators"]
    assert {name.partition("_")[0] for name in viewers} == {"view"}
    assert "view_payload" not in viewers
    assert operators >= {*viewers, "view_payload", "pause_queue", "mute_error", "manage_worker"}
    assert not {"purge_job", "change_queueconfig", "enqueue_job", "move_job"} & operators
    assert "message_job" not in operators
    assert not [name for name in operators if name.startswith(("add_", "delete_"))]
    assert not Group.objects.filter(permissions__content_type__app_label="auth").exists()
    assert rights["Job administrators"] > {*operators, "purge_job", "change_queueconfig"}


def test_a_second_run_adds_missing_permissions_and_keeps_others(capsys):
    call_command("pgjobs_groups")
    group = Group.objects.get(name="Job viewers")
    group.permissions.remove(group.permissions.get(codename="view_breaker"))

    capsys.readouterr()
    call_command("pgjobs_groups", "--json")

    added = json.loads(capsys.readouterr().out)
    assert (added["Job viewers"], added["Job operators"]) == (1, 0)
    assert group.permissions.filter(codename="view_breaker").exists()
    assert group.permissions.filter(codename="view_activejob").exists()


def test_a_database_error_is_reported_with_advice(db):
    with connection.cursor() as cursor:
        cursor.execute("SET LOCAL transaction_read_only = on")

    with pytest.raises(CommandError, match="Connect to the primary"):
        call_command("pgjobs_groups")
