"""An idle site: what its worker sends, and the deployment guide's recipe for scaling to zero."""

from __future__ import annotations

import re
from collections import Counter

import psycopg
import pytest

from tests.fixtures.workers import ROOT, running_processes, wait_until
from tests.own_server import insert_job, migrated_server

from .jobs import quick

pytestmark = pytest.mark.exhaustive

LOSE = """
UPDATE jobs_active SET status = 'running', attempt = 1, claims = 1, locked_by = 'killed',
    started_at = now(), locked_at = now(), lease_expires = now(), fence_token = 1
"""

SCHEDULE = """
INSERT INTO cron_schedules (name, job_name, cron_expression, active_since)
VALUES ('yearly', %s, '0 0 1 1 *', now() - interval '3 years')
"""

#: However slow the machine is, the worker finds a server that has only just started.
JUST_STARTED = """
CREATE FUNCTION public.pg_postmaster_start_time() RETURNS timestamptz RETURN now();
ALTER DATABASE postgres SET search_path = public, pg_catalog
"""


@pytest.fixture(scope="module")
def server():
    with migrated_server() as server:
        yield server


def test_one_run_from_a_timer_does_all_that_is_due(server, tmp_path):
    guide = (ROOT / "docs/operate/deployment.md").read_text()
    (command,) = re.findall(r"(?m)^\*/30 .* manage\.py (.*)$", guide)
    with psycopg.connect(server.url(), autocommit=True) as connection:
        connection.execute("DELETE FROM cron_schedules; DELETE FROM jobs_active")
        insert_job(connection, quick)
        connection.execute(LOSE)
        insert_job(connection, quick)
        connection.execute("UPDATE jobs_active SET status = 'scheduled' WHERE status = 'pending'")
        insert_job(connection, quick)
        connection.execute(SCHEDULE, [quick.name])
        connection.execute(JUST_STARTED)
    # This also empties the unlogged tables.
    server.restart("immediate")

    with (
        psycopg.connect(server.url(), autocommit=True) as connection,
        running_processes(tmp_path, server.url(), connection) as processes,
    ):
        assert processes.start(*command.split()).wait() == 0

        ended = connection.execute("SELECT status::text FROM jobs_completed").fetchall()
        assert ended == [("completed",)] * 4
        clients = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'"
        wait_until(lambda: processes.value(clients) == 1, "no connection is left")


def test_a_poll_is_one_statement_even_beside_an_unserved_backlog(server, tmp_path):
    url = f"{server.url()}?options=-c%20log_statement%3Dall"

    def sent():
        return Counter(re.findall(r"/\* pgjobs (\w+) \*/", server.log_path.read_text()))

    with (
        psycopg.connect(server.url(), autocommit=True) as connection,
        running_processes(tmp_path, url, connection) as processes,
    ):
        insert_job(connection, quick)
        processes.worker("--queues=a,b,c", "--no-maintain")
        wait_until(lambda: sent()["poll_queues"] >= 3, "the worker is idle")
        before = sent()
        connection.execute("SELECT pg_notify(channel, 'default') FROM job_workers")
        wait_until(lambda: (sent() - before)["poll_queues"] >= 10, "ten more polls")

        # The other two have their own timers.
        assert (sent() - before).keys() <= {"poll_queues", "record_worker", "list_blocked_gates"}
