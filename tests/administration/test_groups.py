"""Ready groups of users."""

from __future__ import annotations

import json

import pytest
from django.contrib.auth.models import Group
from django.core.management import CommandError, call_command
from django.db import connection

pytestmark = pytest.mark.django_db


def test_the_command_makes_groups_of_three_kinds():
    call_command("pgjobs_groups", verbosity=0)

    rights = {
        group.name: set(group.permissions.values_list("codename", flat=True))
        for group in Group.objects.all()
    }

    viewers, operators = rights["Job viewers"], rights["Job operators"]
    assert {name.partition("_")[0] for name in viewers} == {"view"}
    assert "view_payload" not in viewers
    assert operators >= {*viewers, "view_payload", "pause_queue", "mute_error", "manage_worker"}
    assert not {"purge_job", "change_queueconfig"} & operators
    assert rights["Job administrators"] > {*operators, "purge_job", "change_queueconfig"}


def test_a_second_run_completes_them_and_leaves_the_rest(capsys):
    call_command("pgjobs_groups")
    group = Group.objects.get(name="Job viewers")
    group.permissions.remove(group.permissions.get(codename="view_breaker"))

    capsys.readouterr()
    call_command("pgjobs_groups", "--json")

    added = json.loads(capsys.readouterr().out)
    assert (added["Job viewers"], added["Job operators"]) == (1, 0)
    assert group.permissions.filter(codename="view_breaker").exists()


def test_the_command_says_in_words_that_the_database_refuses(db):
    with connection.cursor() as cursor:
        cursor.execute("SET LOCAL transaction_read_only = on")

    with pytest.raises(CommandError, match="Connect to the primary"):
        call_command("pgjobs_groups")
