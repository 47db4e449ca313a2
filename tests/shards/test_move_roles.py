"""Only the owner of the tables can move a tenant."""

from __future__ import annotations

import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from .conftest import ABROAD


def test_a_move_without_privileges_names_the_role_to_use(shards):
    with connections["eu"].cursor() as cursor:
        cursor.execute("SET ROLE pg_read_all_data")
        try:
            with pytest.raises(CommandError, match=r"permission denied.*--maintenance"):
                call_command("pgjobs_move_tenant", ABROAD, "--from=eu", "--to=home", "--hold")
        finally:
            cursor.execute("RESET ROLE")
