"""A session keeps its plans, so those made for a nearly empty queue must suit a full one."""

from __future__ import annotations

import psycopg
import pytest

from django_pgjobs.monitoring.database.plans import nodes
from django_pgjobs.store.sql.plans import PLANNED_FOR_DJANGO
from tests.fixtures.database import database
from tests.sql.statements import BY_NAME, PROTOCOL

from .plans import fill_rows, generic_plan, reads_table

MAY_WALK = {
    # It stops after a sample.
    "maintain/inspect_tables",
    # This runs on Django's connections, which plan each call.
    "keys/find_by_key",
}


def walks_all_jobs(node):
    return reads_table(node, "jobs_active") and not node.keys() & {"Index Cond", "TID Cond"}


@pytest.mark.slow
@pytest.mark.parametrize("jobs", [0, 1, 5, 30])
def test_no_statement_walks_a_whole_index_after_a_vacuum_with_few_jobs(db, conninfo, jobs):
    # In a new database, because the statistics of columns outlast their rows.
    with (
        database(conninfo, f"small_{jobs}") as address,
        psycopg.connect(address, autocommit=True) as connection,
    ):
        connection.execute("SET enable_seqscan = off; SET enable_bitmapscan = off; SET jit = off")
        fill_rows(connection, pending=0, scheduled=jobs, running=0, history=0)
        connection.execute("VACUUM ANALYZE jobs_active")
        fill_rows(connection, pending=1, scheduled=0, running=0, history=0)

        walks = {
            (file.name, node.get("Index Name"))
            for file in PROTOCOL
            if file.name not in MAY_WALK
            for node in filter(walks_all_jobs, nodes(generic_plan(connection, file)))
        }

    assert walks == set()


FILL_OTHER_TABLES = """
    INSERT INTO job_places (gate, job_id) SELECT 'key 0/' || id, id FROM jobs_active;
    INSERT INTO job_keys (tenant_id, job_name, idempotency_key, job_id, taken_at, expires_at)
    SELECT 0, job_name, id, id, now(), now() + interval '1 day' FROM jobs_active;
    UPDATE jobs_active SET idempotency_key = id WHERE id % 2 = 0;
"""

FIRST_COLUMNS = """
    SELECT indexrelid::regclass::text, pg_get_indexdef(indexrelid, 1, true) FROM pg_index
"""


@pytest.mark.slow
def test_the_cached_plans_for_django_only_look_rows_up(db, conninfo):
    with (
        database(conninfo, "cached") as address,
        psycopg.connect(address, autocommit=True) as connection,
    ):
        connection.execute("SET enable_seqscan = off; SET enable_bitmapscan = off; SET jit = off")
        first_columns = dict(connection.execute(FIRST_COLUMNS).fetchall())

        def is_lookup(node):
            column = first_columns.get(node.get("Index Name"))
            is_sequence = node["Relation Name"] == "jobs_epoch"
            return is_sequence or f"({column} = " in node.get("Index Cond", "")

        def find_walks():
            return {
                (name, node.get("Index Name"), node.get("Index Cond"))
                for name in PLANNED_FOR_DJANGO
                for node in nodes(generic_plan(connection, BY_NAME[name]))
                if "Relation Name" in node and "Scan" in node["Node Type"] and not is_lookup(node)
            }

        walks = {"never analyzed": find_walks()}
        for jobs in (0, 1, 5, 30):
            connection.execute("TRUNCATE jobs_active, job_places, job_keys")
            fill_rows(connection, pending=0, scheduled=jobs, running=0, history=0)
            connection.execute(FILL_OTHER_TABLES)
            connection.execute("VACUUM ANALYZE")
            walks[jobs] = find_walks()
            fill_rows(connection, pending=1, scheduled=0, running=0, history=0)
            walks[jobs] |= find_walks()

    assert {state: found for state, found in walks.items() if found} == {}
