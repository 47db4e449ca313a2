"""Real workers behind PgBouncer in statement mode, and behind several at one address."""

from __future__ import annotations

import json
import signal

import psycopg
import pytest

from tests.acceptance.pool_mode_jobs import count_users
from tests.fixtures.pgbouncer import Balancer, session_state
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive


def start_worker(processes, *options, **settings):
    settings["JOB_MODULES"] = ["tests.acceptance.pool_mode_jobs"]
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    return processes.worker(*options, durations={"LEASE_DURATION": 60})


def test_nothing_is_left_in_several_poolers_at_one_address(processes, pooler, connection):
    name = connection.info.dbname
    with pooler(1) as one, pooler(1) as other, Balancer(one, other) as balancer:
        processes.database_url = one.url(name).replace(f":{one.port}/", f":{balancer.port}/")
        worker = start_worker(processes, "--maintain")

        processes.wait_for_status(count_users.enqueue().id, "completed")
        wait_until(lambda: "idle workers poll" in worker.output(), "the worker polls")
        worker.send(signal.SIGTERM)

        assert worker.wait() == 0
        for running in (one, other):
            with psycopg.connect(running.url(name), autocommit=True) as client:
                assert session_state(client) == {}


@pytest.mark.parametrize("listen", [True, pytest.param(False, marks=pytest.mark.exhaustive)])
def test_handlers_query_in_statement_mode(processes, pooler, connection, listen):
    with pooler(2, pool_mode="statement") as running:
        processes.database_url = url = running.url(connection.info.dbname)
        processes.environment["PGJOBS_TEST_SHARD_URLS"] = json.dumps({"replica": url})
        for alias in ("default", "replica"):
            count_users.enqueue(alias=alias)

        worker = start_worker(processes, "--until-empty", LISTEN=listen)

        assert worker.wait() == 0
    assert "transaction blocks" not in worker.output()
    assert processes.value("SELECT count(*) FROM jobs_completed WHERE status = 'completed'") == 2
