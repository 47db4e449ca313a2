"""A job's query is found behind other tools' comments, and a query that quotes it is not."""

from __future__ import annotations

from datetime import timedelta

import psycopg
import pytest

from django_pgjobs.store.connections.pgpool import PGPOOL_COMMENT
from django_pgjobs.store.monitoring import jobs
from django_pgjobs.store.monitoring.jobs import find_lock_holder, find_query, job_query_comment
from django_pgjobs.store.run.handlers import cancel_orphaned_query
from django_pgjobs.store.run.hung_jobs import cancel_job_queries, end_sessions
from tests import factories
from tests.fixtures.database import TIMEOUT, wait_until_blocked
from tests.store.rows import HOUR

DATADOG = "/*dddbs='postgres',ddps='shop',traceparent='00-1-2-01'*/ "
OURS = job_query_comment(7)


@pytest.mark.parametrize(
    ("query", "is_found"),
    [
        (f"{OURS} SELECT 1", True),
        (f"{DATADOG}{OURS} SELECT 1", True),
        (f"/** a*b/c **/\n{DATADOG}{OURS} SELECT 1", True),
        (f"{DATADOG}{job_query_comment(70)} SELECT 1", False),
        (f"SELECT '{OURS}'", False),
        (f"{DATADOG}SELECT '*/ {OURS}'", False),
        (f"{job_query_comment(8)} SELECT 1 /* seen */ {OURS}", False),
    ],
)
def test_only_comments_may_precede_that_of_the_job(connect, query, is_found):
    worker, handler, since = connect(), connect(), factories.server_now()

    with handler.transaction():
        handler.execute(query)

        assert (find_query(worker, 7) is not None) is is_found
        assert bool(cancel_job_queries(worker, 7, since=since)) is is_found
        assert cancel_orphaned_query(worker, None, OURS, HOUR, timedelta(0)) is is_found


def test_a_session_of_pgpool_is_spared_behind_another_comment(connect):
    worker, pooled, direct = connect(), connect(), connect()
    for session, label in [(pooled, f"{OURS} {PGPOOL_COMMENT}"), (direct, OURS)]:
        session.execute("BEGIN")
        session.execute(f"{DATADOG}{label} SELECT pg_advisory_xact_lock(pg_backend_pid())")
    pids = [pooled.info.backend_pid, direct.info.backend_pid]

    end_sessions(worker, 7, pids)

    worker.execute(
        f"SET LOCAL lock_timeout = '{TIMEOUT} s'; SELECT pg_advisory_xact_lock({pids[1]})"
    )
    with pytest.raises(psycopg.OperationalError):
        direct.execute("SELECT 1")
    assert pooled.execute("SELECT 1").fetchone() == (1,)


def test_both_jobs_of_a_lock_wait_are_named(connect, background, monkeypatch):
    monkeypatch.setattr(jobs, "LOCK_WAIT", timedelta(0))
    worker, holder, waiter = connect(), connect(), connect()
    holding = factories.running_job()
    lock = "SELECT pg_advisory_xact_lock(1)"

    with holder.transaction():
        holder.execute(f"{DATADOG}{job_query_comment(holding.id)} {lock}")
        waiting = background(
            waiter.execute, f"{DATADOG}{job_query_comment(holding.id + 1)} {lock}"
        )
        wait_until_blocked(worker, waiter)
        found = find_lock_holder(worker, holding.id + 1)
    waiting.result(TIMEOUT)

    assert (found.pid, found.job_id) == (holder.info.backend_pid, holding.id)
