"""With the roles of ``pgjobs_roles``, the owner stores the origin, and every process reads it."""

from __future__ import annotations

import pytest

from tests.security.roles import granted, run_command, site

from .databases import execute, is_accepted

pytestmark = pytest.mark.exhaustive

__all__ = ["granted", "site"]


@pytest.mark.parametrize(
    ("role", "command"), [("maintenance", ["pgjobs_maintain", "--once"]), ("owner", ["migrate"])]
)
def test_a_restricted_worker_refuses_a_copy(
    granted, role, command, outside_tests, django_db_blocker
):
    owner = granted.url_as("owner")
    execute(owner, "SELECT pgjobs_enqueue('tests.noop')")
    run_command(granted, "worker", "pgjobs_worker", "--until-empty")
    assert execute(owner, "TABLE pgjobs_origin") == []

    run_command(granted, role, *command)

    with django_db_blocker.unblock():
        assert is_accepted(granted.url_as("worker"))
        execute(owner, "UPDATE pgjobs_origin SET cluster_id = '1'")
        assert not is_accepted(granted.url_as("worker"))
        assert "copy of: " in run_command(granted, "admin", "pgjobs_environment")
        run_command(granted, "owner", "pgjobs_environment", "--clear")
        assert is_accepted(granted.url_as("worker"))
