"""Behind a pooler, the frequent statements run as functions, whose plans the server keeps."""

from __future__ import annotations

import pytest
from psycopg import errors

from django_pgjobs.models import CompletedJob
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.connections import stateless
from django_pgjobs.store.connections.sessions import SessionOptions, connect
from django_pgjobs.store.sql import statement
from django_pgjobs.store.sql.plans import PLANNED, function_name, parameter_types
from tests import factories
from tests.store.calls import claim_jobs, complete


@pytest.fixture
def pooled(pooled_alias):
    stateless.warn_of_unusable_function.cache_clear()
    with connect(pooled_alias, "pgjobs test", SessionOptions(keeps_state=False)) as pooled:
        yield pooled


def watch_plans(pooled):
    """Return a list that gets each plan of a table that the server makes from now on."""
    plans = []

    def note(notice):
        if ":relationOids (" in " ".join((notice.message_detail or "").split()):
            plans.append(notice.message_primary)

    pooled.add_notice_handler(note)
    pooled.settings |= {"client_min_messages": "log", "debug_print_plan": "on"}
    return plans


@pytest.mark.parametrize("name", PLANNED)
def test_a_statement_is_not_planned_each_time(pooled, connection, name):
    query = statement(name), dict.fromkeys(parameter_types(name))
    plans, counts = watch_plans(pooled), []

    # Autovacuum may invalidate a plan at any time.
    for _ in range(5):
        plans.clear()
        result = pooled.execute(*query)
        counts.append(len(plans))

    assert counts[0] > 0 == min(counts)
    assert [(one.name, one.type_code) for one in result.description] == [
        (one.name, one.type_code) for one in connection.execute(*query).description
    ]


def test_a_job_completes_while_a_function_is_missing(pooled, connection, caplog):
    job = factories.pending_job()
    function = function_name("finish/complete_jobs")
    connection.execute(f"ALTER FUNCTION {function} RENAME TO out_of_the_way")
    try:
        complete(pooled, *claim_jobs(pooled).jobs)
    finally:
        connection.execute(f"ALTER FUNCTION out_of_the_way RENAME TO {function}")

    assert CompletedJob.objects.get().pk == job.id
    assert "migrate" in caplog.text


def test_a_role_needs_no_grant_for_a_function(pooled, connection, caplog):
    function, role = function_name("claim/stage_jobs"), f"{connection.info.dbname}_plans"
    connection.execute(f"CREATE ROLE {role} IN ROLE pg_read_all_data, pg_write_all_data")
    connection.execute(f"REVOKE EXECUTE ON FUNCTION {function} FROM PUBLIC")
    pooled.settings["role"] = role
    try:
        for _ in range(2):
            # As on a new connection.
            pooled.calls_functions = True
            assert stage_jobs(pooled, limit=1).staged == 0
    finally:
        connection.execute(f"GRANT EXECUTE ON FUNCTION {function} TO PUBLIC")
        connection.execute(f"DROP ROLE {role}")

    assert not pooled.calls_functions
    assert caplog.text.count("EXECUTE") == 1


def test_a_missing_grant_on_a_table_leaves_the_plans_on(pooled, caplog):
    pooled.settings["role"] = "pg_read_all_data"

    with pytest.raises(errors.InsufficientPrivilege):
        stage_jobs(pooled, limit=1)

    assert pooled.calls_functions
    assert "EXECUTE" not in caplog.text
