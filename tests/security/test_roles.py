"""Least privilege: each process does its work as a role that may do little else."""

from __future__ import annotations

import traceback
from contextlib import closing

import pytest
from django.core.checks import run_checks
from django.core.management import CommandError, call_command
from psycopg import errors

from django_pgjobs.models import Quota
from django_pgjobs.operations import bulk
from django_pgjobs.operations.filters import UnfinishedFilter
from tests.admin.rows import every_url, jobs_of
from tests.app.jobs import noop
from tests.fixtures.workers import running_processes
from tests.operations.performing import ACTS
from tests.security.roles import (
    create_role,
    cursor,
    granted,
    limit_to_tenants,
    run_command,
    site,
)
from tests.security.steps import run_steps
from tools.grants import TARGET, derive

pytestmark = pytest.mark.quick

__all__ = ["cursor", "granted", "site"]

CANARY = "DE89370400440532013000"


@pytest.mark.slow
def test_the_grants_are_what_the_statements_need(connection):
    if connection.info.server_version < 180000:
        pytest.skip("The planner of PostgreSQL 18 says what they need.")

    assert derive(connection) == TARGET.read_text(), "Run: make grants"


DENIED = {
    "producer": [
        "SELECT payload FROM jobs_active",
        "UPDATE jobs_active SET attempt = 0",
        "DELETE FROM jobs_active",
        "SELECT result FROM jobs_completed",
        "SELECT error_message FROM job_attempts",
        "INSERT INTO admin_audit_log (actor, act, subject) VALUES ('x', 'y', 'z')",
    ],
    "worker": [
        "UPDATE jobs_active SET tenant_id = 1",
        "UPDATE jobs_active SET job_name = 'x'",
        "DELETE FROM jobs_completed",
        "UPDATE queue_config SET paused = true",
        "INSERT INTO admin_audit_log (actor, act, subject) VALUES ('x', 'y', 'z')",
        "DROP TABLE job_keys",
    ],
    "admin": [
        "DELETE FROM admin_audit_log",
        "TRUNCATE admin_audit_log",
        "DROP TABLE jobs_completed_default",
        "SELECT * FROM jobs_completed_default",
    ],
    "reader": [
        "SELECT facts FROM database_state",
        "SELECT subject FROM outcome_counts",
        "SELECT payload FROM jobs_active",
        "SELECT result FROM jobs_completed",
        "SELECT error_message FROM job_attempts",
        "DELETE FROM jobs_active",
    ],
}


@pytest.mark.slow
def test_each_process_does_its_work_under_its_role(granted, tmp_path):
    with (
        closing(granted.connect("reader")) as reader,
        closing(granted.superuser()) as superuser,
        running_processes(tmp_path, granted.url, superuser) as processes,
    ):
        run_steps(granted.url_as("producer"), CANARY, "enqueue")
        for step in ("operate", "redrive"):
            for role, command in (
                ("maintenance", ["pgjobs_maintain", "--once"]),
                ("worker", ["pgjobs_worker", "--until-empty"]),
            ):
                processes.environment = {"DATABASE_URL": granted.url_as(role)}
                process = processes.start(*command)
                assert process.wait() in {0, 5}, process.output()
                assert "permission denied" not in process.output()
            run_steps(granted.url_as("admin"), CANARY, step)

        assert reader.execute("SELECT count(*) FROM jobs_completed").fetchone()[0] > 110

    for role, statements in DENIED.items():
        with closing(granted.connect(role)) as connection:
            for statement in statements:
                with pytest.raises(errors.InsufficientPrivilege):
                    connection.execute(statement)


#: Objects that only the table owner can use, or that give others the owner's privileges.
LOOPHOLES = """
SELECT relname::text FROM pg_class
WHERE relnamespace = 'public'::regnamespace
    AND (relkind IN ('v', 'm') OR relispartition AND relacl IS NOT NULL)
UNION ALL SELECT proname FROM pg_proc WHERE pronamespace = 'public'::regnamespace AND prosecdef
"""


@pytest.mark.slow
def test_row_level_security_keeps_tenants_apart(granted):
    limit_to_tenants(granted, "producer", "worker", "maintenance", "admin")

    with closing(granted.connect("producer")) as producer:
        assert producer.execute("SELECT row_security_active('jobs_active')").fetchone() == (True,)
        enqueue = "INSERT INTO jobs_active (epoch, tenant_id, created_at, scheduled_at, status, "
        enqueue += "max_attempts, job_name) VALUES (1, %s, now(), now(), 'pending', 1, 'x')"
        with pytest.raises(errors.InsufficientPrivilege):
            producer.execute(enqueue, [7])
        producer.execute("SET app.tenant_id = '7'")
        producer.execute(enqueue, [7])
        with pytest.raises(errors.InsufficientPrivilege):
            producer.execute(enqueue, [8])
        producer.execute("SET app.tenant_id = '8'")
        assert producer.execute("SELECT id FROM jobs_active").fetchall() == []
    with granted.superuser() as superuser:
        superuser.execute("DELETE FROM jobs_active")
    run_steps(granted.url_as("producer", tenant=0), CANARY, "enqueue")
    run_command(granted, "maintenance", "pgjobs_maintain", "--once")
    run_command(granted, "worker", "pgjobs_worker", "--until-empty")

    with granted.superuser() as superuser:
        (ended,) = superuser.execute("SELECT count(*) FROM jobs_completed").fetchone()
        assert ended > 100
        assert superuser.execute(LOOPHOLES).fetchall() == []


@pytest.mark.slow
def test_a_process_that_may_not_see_all_rows_does_not_start(granted):
    limit_to_tenants(granted, "producer", "maintenance")

    for command in (
        ["worker", "pgjobs_worker", "--until-empty"],
        ["worker", "pgjobs_maintain", "--once"],
        # To this role, everything would look healthy.
        ["admin", "pgjobs_health"],
    ):
        with pytest.raises(AssertionError, match=r"Row.level security .*jobs_active"):
            run_command(granted, *command)

    limit_to_tenants(granted, "worker")
    run_command(granted, "worker", "pgjobs_worker", "--until-empty")


@pytest.mark.slow
def test_every_page_of_the_admin_opens_under_its_role(cursor, admin_client):
    name = create_role(cursor, "admin")
    cursor.execute(
        f"GRANT ALL ON auth_user, django_session, django_content_type, django_admin_log TO {name}"
    )
    urls = ["/admin/django_pgjobs/", *every_url()]
    cursor.execute(f"SET LOCAL ROLE {name}")

    for address in urls:
        assert admin_client.get(address).status_code < 500


@pytest.mark.slow
def test_the_admin_role_can_perform_every_operator_action(cursor):
    name = create_role(cursor, "admin")

    def as_admin(execute, *arguments):
        # The factories, which create the test data, keep all privileges.
        modules = (frame.f_globals["__name__"] for frame, _ in traceback.walk_stack(None))
        is_act = any(module.startswith("django_pgjobs.operations") for module in modules)
        cursor.db.connection.execute(f"SET LOCAL ROLE {name if is_act else 'NONE'}")
        return execute(*arguments)

    with cursor.db.execute_wrapper(as_admin):
        for act in ACTS.values():
            act(None)


@pytest.mark.parametrize("role", ["producer", "reader"])
def test_no_table_shows_a_role_of_one_tenant_the_rows_of_another(cursor, role):
    name = create_role(cursor, role)
    jobs_of(8)
    noop.using(tenant=8, group=CANARY).enqueue()
    Quota.objects.create(tenant_id=8, max_pending_jobs=9)
    bulk.ask(None, "cancel", UnfinishedFilter(tenant=8), total=1)
    cursor.execute(f"SET LOCAL ROLE {name}")
    # It lists the columns that the role has privileges on.
    cursor.execute(
        "SELECT table_name FROM information_schema.columns "
        "WHERE column_name IN ('tenant_id', 'tenants', 'gate') "
        "AND has_column_privilege(table_name, column_name, 'SELECT')"
    )
    seen = " UNION ".join(f"SELECT '{table}' FROM {table}" for (table,) in cursor.fetchall())

    cursor.execute("SET LOCAL app.tenant_id = 7")
    assert cursor.execute(seen).fetchall() == []
    cursor.execute("SET LOCAL app.tenant_id = 8")
    assert {("jobs_active",), ("enqueue_quotas",)} < set(cursor.execute(seen).fetchall())


def test_a_check_warns_a_process_that_is_under_no_policy(cursor):
    def is_warned():
        found = run_checks(
            tags=["database"], databases=["default"], include_deployment_checks=True
        )
        return "pgjobs.W010" in {message.id for message in found}

    assert not is_warned()
    name = create_role(cursor, "producer")
    assert is_warned()
    cursor.execute(f"SET LOCAL ROLE {name}")
    assert not is_warned()
    cursor.execute(f"RESET ROLE; ALTER TABLE jobs_active OWNER TO {name}; SET LOCAL ROLE {name}")
    assert is_warned()


def test_a_script_that_would_not_restrict_the_role_is_rejected(connection):
    for options, problem in (
        ({"producer": connection.info.user}, "owns the tables"),
        ({"maintenance": "shop"}, "a superuser"),
        ({"producer": "shop", "admin": "shop", "row_security": True}, "every tenant"),
        ({"worker": "public"}, "every role"),
    ):
        with pytest.raises(CommandError, match=problem):
            call_command("pgjobs_roles", **options)
