"""What the catalog says about the privileges of a database role."""

from __future__ import annotations

from uuid import uuid4

import pytest
from django.db import connection

from django_pgjobs.store.connections import roles
from django_pgjobs.store.connections.roles import Privilege

pytestmark = pytest.mark.django_db


def execute(*statements):
    with connection.cursor() as cursor:
        cursor.execute(";".join(statements))


def create_role(*grants, options="NOLOGIN"):
    """Return a role that lasts until the test's transaction is rolled back."""
    name = f"role_{uuid4().hex}"
    execute(f"CREATE ROLE {name} {options}", *(f"GRANT {one} TO {name}" for one in grants))
    return name


def test_a_role_that_can_log_in_is_recognized_by_its_grants():
    grants = {
        "admin": "INSERT ON admin_audit_log",
        "worker": "INSERT ON job_workers",
        "producer": "UPDATE (jobs) ON enqueue_counts",
        "reader": "SELECT (read_at) ON database_state",
    }
    known = {create_role(grant, options="LOGIN"): name for name, grant in grants.items()}
    others = [
        create_role(grants["admin"]),
        create_role(grants["admin"], "DELETE ON maintenance_leader", options="LOGIN"),
        create_role(grants["producer"], "DELETE ON jobs_active", options="LOGIN"),
        create_role("SELECT ON database_state", options="LOGIN"),
    ]

    found = roles.list_process_roles(connection, is_worker=False)

    assert [one for one in found if one[0] in {*known, *others}] == sorted(known.items())


def test_the_sessions_own_role_needs_no_login_and_may_be_a_worker():
    role = create_role("INSERT ON admin_audit_log")
    execute(f"SET LOCAL ROLE {role}")

    for is_worker, processes in [(False, ["admin"]), (True, ["admin", "worker"])]:
        found = roles.list_process_roles(connection, is_worker=is_worker)
        assert [process for name, process in found if name == role] == processes


def test_missing_privileges_are_found_on_each_kind_of_object():
    role = create_role(
        "SELECT (job_id) ON job_keys, job_places, job_cursors",
        "SELECT ON limits",
        "USAGE ON jobs_id",
    )
    execute(
        *(
            f"CREATE FUNCTION {name}() RETURNS int RETURN 1"
            for name in ("allowed", "denied", "unneeded")
        ),
        "REVOKE ALL ON FUNCTION denied, unneeded FROM PUBLIC",
    )
    needed = [
        Privilege("limits", "SELECT", ""),
        Privilege("job_cursors", "SELECT", ""),
        Privilege("job_keys", "SELECT", "job_id"),
        Privilege("job_places", "SELECT", "gate"),
        Privilege("jobs_id", "USAGE", ""),
        Privilege("jobs_fence", "USAGE", ""),
        Privilege("no_such_table", "SELECT", ""),
    ]
    functions, missing = (
        ["allowed", "denied"],
        {"denied()", "job_cursors", "job_places", "jobs_fence"},
    )

    assert set(roles.list_missing_privileges(connection, role, needed, functions)) == missing
    execute(f"SET LOCAL ROLE {role}")
    assert set(roles.list_missing_privileges(connection, None, needed, functions)) == missing


def test_a_table_needs_row_level_security_and_each_of_our_policies():
    tables = ["disabled", "incomplete", "protected"]
    execute(
        *(f"CREATE TABLE {name} ()" for name in tables),
        *(f"ALTER TABLE {name} ENABLE ROW LEVEL SECURITY" for name in ("incomplete", "protected")),
        *(
            f"CREATE POLICY pgjobs_a ON {name}"
            for name in ("jobs_active", "disabled", "protected")
        ),
        *(f"CREATE POLICY other ON {name}" for name in ("jobs_active", "incomplete")),
    )

    assert roles.list_unprotected_tables(connection, tables) == ["disabled", "incomplete"]


@pytest.mark.parametrize(("privilege", "may"), [("SELECT", False), ("INSERT, UPDATE", True)])
def test_cancelling_and_maintenance_need_writes_and_ddl_needs_the_owner(privilege, may):
    assert roles.may_maintain(connection, with_ddl=True)
    role = create_role(f"{privilege} ON maintenance_leader, admin_audit_log")
    execute(f"SET LOCAL ROLE {role}")

    assert roles.may_cancel(connection) is roles.may_maintain(connection, with_ddl=False) is may
    assert not roles.may_maintain(connection, with_ddl=True)
