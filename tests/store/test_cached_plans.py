"""On Django's connections, repeated statements run as functions, wherever that is safe."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest
import time_machine
from django.db import ProgrammingError, connections, transaction
from django.test.utils import CaptureQueriesContext

from django_pgjobs.migrations._sql import run_script
from django_pgjobs.models import ActiveJob
from django_pgjobs.store import cached_plans
from django_pgjobs.store.cached_plans import LONGEST_ARRAY, PLAIN_RUNS, forget_cached_plans
from django_pgjobs.store.connections.placeholders import bigints
from django_pgjobs.store.ddl import read_cached_plans
from django_pgjobs.store.execute import open_cursor, run
from django_pgjobs.store.sql import statement
from django_pgjobs.store.sql.plans import (
    PLANNED_FOR_DJANGO,
    function_call,
    function_name,
    parameter_types,
)
from django_pgjobs.store.steps.children import has_requests
from django_pgjobs.testing.statements import intercept_statements

pytestmark = pytest.mark.django_db

FUNCTION = function_name("children/has_requests")


@pytest.fixture(autouse=True)
def _new_connection():
    forget_cached_plans()
    yield
    forget_cached_plans()


def execute(sql):
    with connections["default"].cursor() as cursor:
        cursor.execute(sql)


def calls_function(send=lambda: has_requests(connections["default"], [1])):
    with CaptureQueriesContext(connections["default"]) as queries:
        send()
    (query,) = queries
    return "pgjobs_plan_" in query["sql"]


def calls_function_in_the_end():
    *_, last = [calls_function() for _ in range(PLAIN_RUNS + 1)]
    return last


def test_only_a_repeated_statement_calls_its_function():
    calls = [calls_function() for _ in range(PLAIN_RUNS + 2)]

    assert calls == [False] * PLAIN_RUNS + [True, True]


def test_a_function_has_the_columns_of_its_statement():
    def describe(text, name):
        with open_cursor(connections["default"]) as cursor:
            cursor.execute(text, dict.fromkeys(parameter_types(name)))
            return [(column.name, column.type_code) for column in cursor.description]

    for name, columns in PLANNED_FOR_DJANGO.items():
        if columns and name != "enqueue/enqueue_job":
            assert describe(function_call(name), name) == describe(statement(name), name)


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(f"DROP FUNCTION {FUNCTION}", id="before migrate"),
        pytest.param(f"REVOKE EXECUTE ON FUNCTION {FUNCTION} FROM PUBLIC", id="for other roles"),
        pytest.param("CREATE SCHEMA old CREATE TABLE jobs_active ()", id="in another schema"),
    ],
)
def test_a_function_that_may_be_unusable_is_not_called(change):
    execute(change)

    assert not calls_function_in_the_end()


@pytest.mark.parametrize(
    ("change", "is_called"),
    [
        ("REVOKE SELECT ON pg_proc FROM PUBLIC", True),
        ("CREATE SCHEMA private CREATE TABLE jobs_active ()", False),
    ],
)
def test_the_check_needs_no_privilege(change, is_called):
    role = f"limited_{uuid4().hex}"
    execute(f"{change}; CREATE ROLE {role}; GRANT SELECT ON job_keys TO {role}")
    execute(f"SET LOCAL ROLE {role}")

    assert calls_function_in_the_end() is is_called


def test_a_function_is_found_after_another_process_has_migrated(monkeypatch):
    monkeypatch.setattr(cached_plans, "RUNS_BETWEEN_CHECKS", PLAIN_RUNS + 1)
    execute(f"DROP FUNCTION {FUNCTION}")
    assert not calls_function_in_the_end()

    execute(read_cached_plans()[FUNCTION])

    assert calls_function_in_the_end()


def test_a_migration_in_this_process_may_drop_a_function():
    assert calls_function_in_the_end()

    run_script(connections["default"], f"DROP FUNCTION {FUNCTION}")

    assert not calls_function_in_the_end()


def test_a_function_that_someone_has_dropped_fails_only_once():
    assert calls_function_in_the_end()
    execute(f"DROP FUNCTION {FUNCTION}")

    with pytest.raises(ProgrammingError), transaction.atomic():
        has_requests(connections["default"], [1])

    assert not calls_function_in_the_end()


@pytest.mark.parametrize("ids", [list, bigints])
def test_long_arrays_get_a_plan_of_their_own(monkeypatch, ids):
    def send(length):
        run(connections["default"], "children/has_requests", {"ids": ids(range(length))})

    monkeypatch.setattr(cached_plans, "PLAIN_RUNS", 0)

    assert calls_function(lambda: send(LONGEST_ARRAY))
    assert not calls_function(lambda: send(LONGEST_ARRAY + 1))


def test_a_frozen_clock_applies_to_a_repeated_statement(declare, monkeypatch):
    @declare(unique_by=[], debounce=timedelta(minutes=5))
    def reindex() -> None: ...

    monkeypatch.setattr(cached_plans, "PLAIN_RUNS", 0)
    intercept_statements()
    now = datetime(2040, 1, 1, tzinfo=UTC)

    with time_machine.travel(now, tick=False):
        reindex.enqueue()
        reindex.enqueue()

    assert ActiveJob.objects.get().scheduled_at == now + timedelta(minutes=5)
