"""No statement of the job protocol scans or sorts a whole table, whatever the planner knows.

This is tested with and without statistics, because a table that was just filled has none. It is
also tested for custom and generic plans, because psycopg prepares a statement after five
executions, and the server may then keep one plan for all values.
"""

from __future__ import annotations

from datetime import timedelta

import psycopg
import pytest

from django_pgjobs.monitoring.database.plans import _find_plan_problems, judge_statements, nodes
from django_pgjobs.store.connections.sessions import connect as connect_worker
from django_pgjobs.store.sql import statement
from tests.fixtures.database import database
from tests.sql.statements import PROTOCOL

from .plans import (
    custom_plan,
    fill,
    fill_rows,
    generic_plan,
    partitions,
    sorts_of_tables,
    table_scans,
    used_indexes,
)
from .statements import BY_NAME

pytestmark = pytest.mark.slow

PLANS = {"custom": custom_plan, "generic": generic_plan}


#: Functions of the schema that several statements share.
PARTS = {"tenants_with_jobs", "room_of_limit"}

BY_CTID = [file for file in PROTOCOL if ".ctid = ANY" in file.body]


@pytest.fixture(scope="module")
def filled(conninfo):
    """Return a connection to a database with much work and more history."""
    with (
        database(conninfo, "plans") as address,
        psycopg.connect(address, autocommit=True) as connection,
    ):
        fill(connection, pending=100_000, scheduled=100_000, running=2_000, history=200_000)
        yield connection


@pytest.fixture(
    scope="module",
    params=[pytest.param("never analyzed", marks=pytest.mark.exhaustive), "analyzed"],
)
def planning(request, filled):
    """Return the connection with one state of the statistics, in this order."""
    if request.param == "analyzed":
        filled.execute("ANALYZE")
    return filled


@pytest.mark.parametrize("kind", PLANS)
@pytest.mark.parametrize("file", PROTOCOL, ids=lambda file: file.name)
def test_a_statement_reads_what_it_needs_by_its_index(db, planning, file, kind):
    plan = PLANS[kind](planning, file)

    for table in ("jobs_active", *partitions(planning)):
        # A healthy default partition is empty, so a sequential scan is the best plan for it.
        if not table.endswith("_default"):
            assert table_scans(plan, table) == []
            assert sorts_of_tables(plan, table) == []
    assert set(file.indexes) <= used_indexes(planning, plan)
    # These functions must be inlined, or each call would be planned separately.
    assert {node.get("Function Name") for node in nodes(plan)}.isdisjoint(PARTS)


def test_dead_jobs_with_one_error_are_found_without_reading_the_others(db, planning):
    plan = custom_plan(planning, BY_NAME["administer/find_unsuccessful_jobs"], fingerprint="ab12")

    of_history = {name for name in used_indexes(planning, plan) if "jobs_completed" in name}
    assert of_history == {"jobs_completed_fingerprint"}


@pytest.mark.exhaustive
@pytest.mark.parametrize("file", PROTOCOL, ids=lambda file: file.name)
def test_a_plan_made_while_the_queue_was_empty_is_good_when_it_fills(tables, file):
    with connect_worker("default", "pgjobs test") as connection:
        connection.execute("VACUUM ANALYZE jobs_active")

        plan = generic_plan(connection, file)

    assert table_scans(plan, "jobs_active") == []
    assert sorts_of_tables(plan, "jobs_active") == []


def test_the_plan_check_finds_no_problems(db, planning):
    verdicts = judge_statements(planning, queue="default")

    assert [verdict for verdict in verdicts if verdict.problems] == []


@pytest.mark.parametrize(
    ("jobs", "is_reported"), [("locked_at IS NOT NULL", False), ("status = 'pending'", True)]
)
def test_the_plan_check_reports_only_a_sort_that_grows_with_the_queue(
    db, filled, jobs, is_reported
):
    # The join makes the sort large even without statistics.
    query = f"SELECT FROM jobs_active, generate_series(1, 99) AS n WHERE {jobs} ORDER BY id + n"
    with filled.transaction():
        filled.execute("SET LOCAL enable_seqscan = off")
        [(plans,)] = filled.execute(f"EXPLAIN (FORMAT JSON) {query}")

    assert any(_find_plan_problems(plans[0]["Plan"], {"jobs_active": 1_000})) == is_reported


def test_the_plan_check_does_not_report_a_sort_of_counts(db, filled):
    query = """
        SELECT FROM generate_series(1, 5000) AS n,
            LATERAL (SELECT count(*) FROM jobs_active WHERE held_by = 'limit ' || n) AS line
        ORDER BY line.count
    """
    [(plans,)] = filled.execute(f"EXPLAIN (FORMAT JSON) {query}")

    assert "Sort" in {node["Node Type"] for node in nodes(plans[0]["Plan"])}
    assert list(_find_plan_problems(plans[0]["Plan"], {"jobs_active": 1_000})) == []


# The contents of the table at its last ANALYZE, which may be far from its contents now.
ONCE = {
    "nothing": {"pending": 0, "scheduled": 0, "running": 0},
    "waiting": {"pending": 0, "scheduled": 40_000, "running": 0},
    "running": {"pending": 0, "scheduled": 0, "running": 40_000},
    "pending": {"pending": 40_000, "scheduled": 0, "running": 0},
}


@pytest.fixture(scope="module", params=ONCE)
def misled(request, conninfo):
    """Return a connection with a worker's settings, on tables with stale statistics."""
    with (
        database(conninfo, f"misled_{request.param}") as address,
        psycopg.connect(address, autocommit=True) as connection,
    ):
        fill(connection, **ONCE[request.param], history=0)
        connection.execute("ANALYZE")
        connection.execute("TRUNCATE jobs_active")
        fill_rows(connection, pending=300, scheduled=300, running=300, history=0)
        connection.execute("SET enable_seqscan = off")
        yield connection


@pytest.mark.parametrize("kind", PLANS)
@pytest.mark.parametrize("file", BY_CTID, ids=lambda file: file.name)
def test_rows_that_are_written_by_ctid_are_found_by_a_tid_scan(db, misled, file, kind):
    plan = PLANS[kind](misled, file)

    # If a condition implies a partial index's predicate, the planner may scan that whole index.
    assert [node for node in nodes(plan) if "ctid" in node.get("Filter", "")] == []
    assert [node for node in nodes(plan) if node["Node Type"] == "Tid Scan"] != []


@pytest.mark.parametrize("file", PROTOCOL, ids=lambda file: file.name)
def test_no_plan_costs_enough_to_trigger_jit(db, planning, file):
    """Behind a pooler, JIT cannot be turned off, and compiling takes 0.1 s or more."""
    (threshold,) = planning.execute("SELECT current_setting('jit_above_cost')").fetchone()
    (is_analyzed,) = planning.execute(
        "SELECT reltuples >= 0 FROM pg_class WHERE relname = 'limits'"
    ).fetchone()

    assert generic_plan(planning, file)["Total Cost"] < float(threshold)
    # Without statistics, the custom plan for a hundred limits is too costly. Behind a pooler these
    # statements are functions, which switch to their cheaper generic plan after five calls.
    if is_analyzed or file.name not in {"gates/take_permits", "gates/unblock_limits"}:
        assert custom_plan(planning, file)["Total Cost"] < float(threshold)


METHODS = [
    "bitmapscan",
    "hashagg",
    "hashjoin",
    "incremental_sort",
    "indexonlyscan",
    "indexscan",
    "material",
    "memoize",
    "mergejoin",
    "nestloop",
    "seqscan",
    "sort",
    "tidscan",
]
OFF = [(method,) for method in METHODS] + [
    ("nestloop", "mergejoin"),
    ("nestloop", "hashjoin"),
    ("hashjoin", "mergejoin"),
    ("indexscan", "indexonlyscan", "bitmapscan"),
    ("indexscan", "indexonlyscan", "bitmapscan", "tidscan", "nestloop"),
    ("tidscan", "seqscan", "indexscan"),
    ("material", "memoize", "sort", "hashagg"),
]
CLAIMS = [
    ("claim/claim_jobs", {}),
    ("claim/claim_jobs", {"first_takes_all": True}),
    ("claim/claim_jobs_of_tenant", {}),
]


@pytest.fixture(scope="module")
def busy(conninfo):
    """Return a connection to a small database with jobs in two epochs."""
    with (
        database(conninfo, "claims") as address,
        psycopg.connect(address, autocommit=True) as connection,
    ):
        fill(connection, pending=3_000, scheduled=100, running=200, history=10)
        connection.execute("UPDATE jobs_active SET tenant_id = 7 WHERE id % 3 = 0")
        connection.execute("SELECT setval('jobs_epoch', 2)")
        connection.execute("UPDATE jobs_active SET epoch = 2 WHERE id % 2 = 0")
        connection.execute("ANALYZE")
        yield connection


@pytest.mark.parametrize("off", OFF, ids="+".join)
@pytest.mark.parametrize("mode", ["force_custom_plan", "force_generic_plan"])
@pytest.mark.parametrize("claim", CLAIMS)
def test_a_claim_takes_no_more_than_its_limit_whatever_the_plan(db, busy, claim, mode, off):
    name, given = claim
    values = {
        "queue": "default",
        "worker_id": "worker-1",
        "limit": 40,
        "walked": 40,
        "tenant_id": 7,
        "after_tenant": 50,
        "carry": 0,
        "mean_weight": 10.0,
        "offset": 0.999,
        "default_weight": 10,
        "first_takes_all": False,
        "only_alone": False,
        "slot_use": None,
        "lease": timedelta(minutes=5),
        "now": None,
        **given,
    }
    with busy.transaction(force_rollback=True):
        busy.execute(f"SET LOCAL plan_cache_mode = {mode}")
        for method in off:
            busy.execute(f"SET LOCAL enable_{method} = off")
        wanted = {name: values[name] for name in BY_NAME[name].placeholders}

        rows = busy.execute(statement(name), wanted, prepare=True).fetchall()

        (claimed,) = busy.execute(
            "SELECT count(*) FROM jobs_active WHERE locked_by = 'worker-1' "
            "AND locked_at >= transaction_timestamp()"
        ).fetchone()
    ids = [row[0] for row in rows if row[0] is not None]
    assert len(set(ids)) == len(ids) == claimed == 40
