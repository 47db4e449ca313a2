"""Query plans of the lists: each reads a bounded number of rows through an index."""

from __future__ import annotations

import psycopg
import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgjobs.admin.common import keysets
from django_pgjobs.admin.jobs import counts as job_counts
from django_pgjobs.admin.jobs import list_page
from django_pgjobs.states import JobStatus
from django_pgjobs.store.monitoring.server import limit_run_time
from tests.admin.conftest import url
from tests.fixtures.database import empty_tables

pytestmark = pytest.mark.exhaustive

#: Rows that a page may examine in these tests, far fewer than the tables hold.
LIMIT = 2_000

# 40,000 unfinished jobs: the newest are pending, and nothing rare is among them.
ACTIVE = """
    INSERT INTO jobs_active (id, epoch, tenant_id, created_at, scheduled_at, status, attempt,
        claims, job_name, queue_name, idempotency_key, fence_token, locked_by, locked_at,
        lease_expires)
    SELECT n, 1, CASE WHEN n % 10 = 0 THEN 7 ELSE 0 END, now(), now() + n * interval '1 ms',
        status,
        (status = 'running')::int, (status = 'running')::int,
        CASE WHEN n % 100 = 0 THEN 'tests.mail' ELSE 'tests.noop' END,
        CASE WHEN n % 20 = 0 THEN 'email' ELSE 'default' END,
        CASE WHEN n % 2 = 0 THEN 'key ' || n END,
        CASE WHEN status = 'running' THEN n END, CASE WHEN status = 'running' THEN 'w' END,
        CASE WHEN status = 'running' THEN now() END, CASE WHEN status = 'running' THEN now() END
    FROM generate_series(1, 40000) AS n,
        LATERAL (SELECT CASE WHEN n <= 50 THEN 'running' WHEN n <= 60 THEN 'blocked'
            WHEN n <= 2000 THEN 'scheduled' WHEN n <= 3000 THEN 'failed' ELSE 'pending' END
            ::job_status AS status) AS chosen
"""

# 30,000 finished jobs a day.
HISTORY = """
    INSERT INTO jobs_completed (id, tenant_id, created_at, scheduled_at, completed_at, status,
        attempt, max_attempts, claims, generation, priority, payload_version, job_name,
        queue_name, payload)
    SELECT day * 100000 + n, CASE WHEN n % 10 = 0 THEN 7 ELSE 0 END, now(), now(),
        '2026-01-01T00:00Z'::timestamptz + day * interval '1 day' + n * interval '1 second',
        (CASE WHEN n % 50 = 0 THEN 'dead' WHEN n % 77 = 0 THEN 'cancelled' ELSE 'completed' END)
        ::job_status, 1, 3, 1, 0, 0, 1,
        CASE WHEN n % 101 = 0 THEN 'tests.mail' ELSE 'tests.noop' END,
        CASE WHEN n % 23 = 0 THEN 'email' ELSE 'default' END, '{}'
    FROM generate_series(0, 2) AS day, generate_series(1, 30000) AS n
"""

ATTEMPTS = """
    INSERT INTO job_attempts (job_id, tenant_id, fence_token, started_at, finished_at, claim,
        generation, attempt, job_name, queue_name, worker_id, outcome)
    SELECT day * 100000 + n / 2, 0, day * 100000 + n, now(),
        '2026-01-01T00:00Z'::timestamptz + day * interval '1 day' + n * interval '1 second',
        n % 2 + 1, 0, 1, 'tests.noop', 'default', 'w', 'failed'
    FROM generate_series(0, 2) AS day, generate_series(1, 20000) AS n
"""


@pytest.fixture(scope="module")
def conninfo_of_many(conninfo, django_db_blocker):
    """Fill the tables once for the module; return the connection string."""
    with psycopg.connect(conninfo, autocommit=True) as raw:
        for day in (1, 2, 3):
            for table in ("jobs_completed", "job_attempts"):
                raw.execute(
                    f"CREATE TABLE {table}_2026010{day} PARTITION OF {table} "
                    f"FOR VALUES FROM ('2026-01-0{day}T00:00Z') TO ('2026-01-0{day + 1}T00:00Z')"
                )
        for statement in (ACTIVE, HISTORY, ATTEMPTS):
            raw.execute(statement)
        raw.execute("VACUUM ANALYZE jobs_active, jobs_completed, job_attempts")
    yield conninfo
    empty_tables(conninfo)


@pytest.fixture
def explain(conninfo_of_many):
    """Return a function that runs a query, and returns the nodes of its plan."""
    with psycopg.connect(conninfo_of_many, autocommit=True) as raw:

        def explain(sql):
            command = f"EXPLAIN (ANALYZE, FORMAT JSON) {sql}"
            with raw.transaction():
                limit_run_time(raw, timeout="0")
                (((tree,),),) = raw.execute(command).fetchall()
            return list(nodes(tree["Plan"]))

        yield explain


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch):
    """Let a page examine and count fewer rows than there are."""
    monkeypatch.setattr(keysets, "EXAMINED_AT_MOST", LIMIT)
    monkeypatch.setattr(list_page, "COUNTED_AT_MOST", LIMIT)
    monkeypatch.setattr(job_counts, "COUNTED_AT_MOST", LIMIT)


def nodes(plan):
    """Return a node of a plan and all below it."""
    yield plan
    for child in plan.get("Plans", ()):
        yield from nodes(child)


def rows_read(plan):
    """Return how many rows the scans of a plan looked at."""
    return sum(
        (node["Actual Rows"] + node.get("Rows Removed by Filter", 0)) * node["Actual Loops"]
        for node in plan
        if node["Node Type"] in {"Index Scan", "Index Only Scan", "Bitmap Heap Scan", "Seq Scan"}
    )


FILTERS = (
    {},
    {"queue": "email"},
    {"job": "tests.mail"},
    {"queue": "email", "job": "tests.mail", "tenant": "7"},
    {"tenant": "7"},
    {"tenant": "0"},
    {"q": "order_id=7"},
    {"q": "gone"},
    {"q": "tag:vip"},
    {"q": 'gate:"limit api"'},
)


def queries_of(client, path, query=None):
    """Return a page, and its queries of the large tables: those that read rows, and the counts."""
    with CaptureQueriesContext(connection) as queries:
        response = client.get(path, query)
    assert response.status_code == 200
    tables = ("jobs_active", "jobs_completed", "job_attempts")
    reads = [item["sql"] for item in queries]
    ours = [sql for sql in reads if any(f'"{name}"' in sql for name in tables)]
    counts = [sql for sql in ours if sql.startswith("SELECT COUNT(")]
    return response, [sql for sql in ours if sql not in counts], counts


def check(sql, plan):
    """Assert that a query reads a bounded number of rows through an index."""
    assert not [node for node in plan if node["Node Type"] == "Seq Scan" and is_big(node)], sql
    sorts = [node for node in plan if node["Node Type"] == "Sort"]
    assert sum(node["Actual Rows"] for node in sorts) <= LIMIT, sql
    # The count of waits finds its jobs by their time, and then reads each by its id.
    passes = 2 if 'COUNT(*) AS "jobs"' in sql else 1
    assert rows_read(plan) <= passes * LIMIT + 300, sql


@pytest.mark.django_db
@pytest.mark.parametrize(
    "status",
    [
        # These have the index of another state.
        pytest.param(status, marks=pytest.mark.exhaustive)
        if status in {"scheduled", "retryable", "waiting", "cancelled"}
        else status
        for status in ["", "waiting", *JobStatus.values]
    ],
)
def test_a_list_reads_a_bounded_number_of_rows_through_an_index(status, operator, explain):
    # With a wait chosen, the other waits can't be counted from the page's own rows.
    for given in (*FILTERS, {"wait": "approval"}) if status == "waiting" else FILTERS:
        page, ours, _ = queries_of(operator, url("activejob"), given | {"status": status})
        assert ours
        if page.context["next"]:
            ours += queries_of(operator, url("activejob") + page.context["next"])[1]
        for sql in ours:
            check(sql, explain(sql))


@pytest.mark.django_db
@pytest.mark.parametrize(
    "search", ["1234", "17, 100017", "batch:17", "fingerprint:f", "tenant:7 queue:email"]
)
def test_a_search_by_exact_values_reads_few_rows(search, operator, explain):
    for sql in queries_of(operator, url("activejob"), {"q": search})[1]:
        check(sql, explain(sql))


@pytest.mark.django_db
@pytest.mark.parametrize("given", [{}, {"job": "tests.gone"}, {"queue": "email", "tenant": "0"}])
def test_counts_stop_at_their_limit(given, operator, explain):
    counts = queries_of(operator, url("activejob"), given)[2]

    # One count for each of the nine states.
    assert 0 < sum(rows_read(explain(sql)) for sql in counts) <= 10 * LIMIT


@pytest.mark.django_db
@pytest.mark.parametrize(
    "query", [{}, {"before": "109000.2"}, {"before": "200000.1"}, {"q": "105000"}]
)
def test_the_list_of_attempts_reads_few_rows(query, operator, explain):
    for sql in queries_of(operator, url("jobattempt"), query)[1]:
        assert "COUNT(" not in sql.upper()
        check(sql, explain(sql))


@pytest.mark.django_db
@pytest.mark.parametrize("job_id", [20, 20_000, 120_050])
def test_the_page_of_a_job_looks_rows_up(job_id, operator, explain):
    _, ours, counts = queries_of(operator, url("activejob", "change", job_id))

    assert any('"job_attempts"' in sql for sql in ours)
    for sql in [*ours, *counts]:
        plan = explain(sql)
        assert not [node for node in plan if node["Node Type"] == "Seq Scan" and is_big(node)], sql
        assert rows_read(plan) <= 100, sql


def is_big(node):
    """Return whether a scan reads a table that holds rows of these tests."""
    name = node["Relation Name"]
    return name.startswith(("jobs_active", "jobs_completed_2", "job_attempts_2"))
