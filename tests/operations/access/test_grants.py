"""The privileges and row-level security policies that a database lacks."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.operations.access import grants
from tests import factories

pytestmark = pytest.mark.django_db


def test_a_worker_is_told_which_privileges_it_lacks():
    role = factories.query_value("SELECT current_database() || '_upgraded'")
    script = "".join(grants.read_grants("worker")).replace(':"worker"', role)
    with connection.cursor() as cursor:
        cursor.execute(
            f"CREATE ROLE {role}; {script}"
            f"GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO {role};"
            f"REVOKE UPDATE (saved_at) ON job_cursors FROM {role};"
            f"REVOKE USAGE ON SEQUENCE jobs_place FROM {role};"
            f"REVOKE INSERT ON pgjobs_output FROM {role};"
            f"SET LOCAL ROLE {role}"
        )

    missing = grants.list_missing_worker_grants(connection)

    assert missing == ["job_cursors", "jobs_place", "pgjobs_output"]
    assert f"{role} (--worker)" in str(grants.explain_stale_grants(connection))


def test_row_level_security_on_only_some_tables_is_reported():
    assert grants.explain_missing_policies(connection) == []
    with connection.cursor() as cursor:
        cursor.execute("CREATE POLICY pgjobs_reader ON jobs_active USING (true)")

    ((problem, _),) = grants.explain_missing_policies(connection)

    assert "pgjobs_steps" in problem
