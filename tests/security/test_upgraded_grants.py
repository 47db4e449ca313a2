"""``migrate`` takes no ability from a role with the column grants of the previous release."""

from __future__ import annotations

from importlib.resources import files

import pytest

SCRIPTS = files("django_pgjobs.migrations") / "sql"


@pytest.mark.parametrize(("column", "may_read"), [("held_by", True), ("id", False)])
def test_a_role_that_could_find_duplicates_still_can(connection, column, may_read):
    role = f'"{connection.info.dbname} Producer"'
    with connection.transaction(force_rollback=True):
        connection.execute(f"CREATE ROLE {role}; GRANT SELECT ({column}) ON jobs_active TO {role}")
        (script,) = (one for one in SCRIPTS.iterdir() if "readable_cancellations.up" in one.name)
        connection.execute(script.read_text())
        connection.execute(f"SET LOCAL ROLE {role}")

        query = "SELECT has_column_privilege('jobs_active', 'cancel_requested', 'SELECT')"
        assert connection.execute(query).fetchone() == (may_read,)
