"""``make schema`` ships the functions with fixed names, and ``migrate`` creates the others."""

from __future__ import annotations

import re
from queue import Queue

import pytest
from django.core.management.sql import emit_post_migrate_signal
from django.db import connection as default

from django_pgjobs.migrations._sql import create_cached_plans, run_script
from django_pgjobs.store.ddl import CACHED_PLAN_NAME, read_cached_plans, read_functions
from django_pgjobs.store.sql import statement
from django_pgjobs.store.sql.plans import function_name
from tests.factories import query_value
from tests.fixtures.database import wait_until_blocked
from tests.security.roles import create_role
from tools import schema

STAGE = function_name("claim/stage_jobs")
OF_ANOTHER_RELEASE = "pgjobs_plan_stage_jobs_0123abcd"


def execute(sql):
    with default.cursor() as cursor:
        cursor.execute(sql)


def exists(function):
    return query_value(f"SELECT to_regproc('{function}') IS NOT NULL")


def finish_migrate():
    emit_post_migrate_signal(0, False, "default", plan=[])


def test_the_generated_functions_are_up_to_date():
    files = schema.generate_functions()

    assert [path for path in files if path.read_text() != files[path]] == [], "Run make schema."


def test_a_fixed_name_is_replaced_in_place(db, monkeypatch):
    edited = read_functions()["pgjobs_key"].replace("RETURN key", "RETURN upper(key)")
    shipped = read_functions()
    monkeypatch.setattr(schema, "read_definitions", lambda paths: shipped)
    monkeypatch.setattr(schema, "is_released", lambda path: False)
    monkeypatch.setattr(schema, "read_functions", lambda: shipped | {"pgjobs_key": edited})

    (script,) = schema.generate_functions().values()
    run_script(default, script)

    assert query_value("SELECT pgjobs_key('{}', 'a')") == "A=NULL"


@pytest.mark.parametrize(
    ("prefix", "caller"),
    [
        ("pgjobs_insert_job_", "enqueue/enqueue_job_and_wake"),
        ("pgjobs_insert_plain_job_", "enqueue/enqueue_plain_job"),
    ],
)
def test_the_statements_call_todays_insert_functions(prefix, caller):
    (name,) = (name for name in read_cached_plans() if name.startswith(prefix))
    signature = read_cached_plans()[name].partition(", OUT")[0]
    now, *parameters = re.findall(r"\b_(\w+) ([\w\[\]]+)", signature)

    assert f"{name}(" in statement(caller)
    assert name in statement("roles/may_call_insert")
    assert now == ("now", "timestamptz")
    assert re.findall(r"%\((\w+)\)s::([\w\[\]]+)", statement(caller)) == parameters


def test_only_the_cached_plans_have_names_that_unapplying_drops():
    names = [*read_functions(), *read_cached_plans()]

    assert [name for name in names if re.match(CACHED_PLAN_NAME, name)] == [*read_cached_plans()]


def test_migrate_creates_a_missing_plan_and_keeps_those_of_other_releases(db):
    execute(f"ALTER FUNCTION {STAGE} RENAME TO {OF_ANOTHER_RELEASE}")

    finish_migrate()

    assert exists(STAGE)
    assert exists(OF_ANOTHER_RELEASE)


def test_flush_creates_nothing(db):
    execute(f"DROP FUNCTION {STAGE}")

    emit_post_migrate_signal(0, False, "default")

    assert not exists(STAGE)


@pytest.mark.parametrize("is_missing", [True, False])
def test_a_role_that_may_not_create_a_plan_gets_a_warning(db, capsys, is_missing):
    if is_missing:
        execute(f"DROP FUNCTION {STAGE}")
    execute("SET LOCAL ROLE pg_read_all_data")

    create_cached_plans(default)

    assert ("permission denied" in capsys.readouterr().err) is is_missing
    assert exists(STAGE) is not is_missing


def test_two_migrates_may_create_a_plan_at_once(connection, connect, background, capsys):
    def create():
        try:
            default.ensure_connection()
            started.put(default.connection)
            create_cached_plans(default)
        finally:
            default.close()

    started = Queue()
    connection.execute(f"DROP FUNCTION {STAGE}")
    with connection.transaction():
        connection.execute(read_cached_plans()[STAGE])
        second = background(create)
        wait_until_blocked(connect(), started.get())

    second.result()

    assert not capsys.readouterr().err


def test_the_role_script_grants_the_plans_that_exist(db):
    execute(f"ALTER FUNCTION {STAGE} RENAME TO {OF_ANOTHER_RELEASE}")
    execute("CREATE FUNCTION pgjobs_plan_of_the_project() RETURNS integer RETURN 1")
    execute("REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA public FROM PUBLIC")

    with default.cursor() as cursor:
        role = create_role(cursor, "worker")

    def may_call(name):
        return query_value(
            f"SELECT has_function_privilege('{role}', '{name}'::regproc, 'EXECUTE')"
        )

    assert all(map(may_call, {OF_ANOTHER_RELEASE, *read_cached_plans()} - {STAGE}))
    assert not may_call("pgjobs_plan_of_the_project")
