"""A worker keeps its plans, so those made for a nearly empty queue must suit a full one."""

from __future__ import annotations

import psycopg
import pytest

from django_pgjobs.monitoring.database.plans import nodes
from tests.fixtures.database import database
from tests.sql.statements import PROTOCOL

from .plans import fill_rows, generic_plan, reads_table

MAY_WALK = {
    # It stops after a sample.
    "maintain/inspect_tables",
    # These run on Django's connections, which plan each call.
    "keys/find_by_key",
    "keys/find_duplicates",
    "keys/lock_debounced",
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
