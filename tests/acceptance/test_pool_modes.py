"""Real workers behind PgBouncer in each of its modes, and behind several at one address."""

from __future__ import annotations

import json
import signal
from datetime import timedelta

import psycopg
import pytest

from django_pgjobs.models.internal import JobDeclaration
from tests.acceptance.jobs import gated
from tests.acceptance.pool_mode_jobs import add_group, bill, count_users
from tests.app.jobs import fail_once
from tests.fixtures.pgbouncer import Balancer, session_state
from tests.fixtures.workers import wait_until
from tests.store import calls

pytestmark = pytest.mark.slow


def start_worker(processes, *options, **settings):
    settings["JOB_MODULES"] = ["tests.acceptance.pool_mode_jobs"]
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    return processes.worker(*options, durations={"LEASE_DURATION": 60})


@pytest.mark.parametrize("mode", ["session", "transaction", "statement"])
def test_a_worker_records_each_end_of_a_plain_job(processes, pooler, connection, tmp_path, mode):
    gate = tmp_path / "gate"
    with pooler(10, pool_mode=mode) as running:
        processes.database_url = running.url(connection.info.dbname)
        worker = start_worker(processes, "--no-maintain")
        lost = gated.enqueue(gate=str(gate))
        processes.wait_for_start(lost.id)
        # In one transaction, so that the heartbeat can't renew the lease in between.
        with connection.transaction():
            connection.execute("UPDATE jobs_active SET lease_expires = now()")
            calls.reap(connection, backoff_base=timedelta(0), backoff_cap=timedelta(0))
        processes.wait_for_start(lost.id, claim=2)

        gate.touch()
        others = [bill.enqueue(7), fail_once.enqueue(), count_users.enqueue(alias="missing")]

        processes.wait_until_empty()
        worker.send(signal.SIGTERM)
        assert worker.wait() == 0
    statuses = [processes.status_of(job.id) for job in (lost, *others)]
    assert statuses == ["completed", "completed", "completed", "dead"]
    assert "transaction blocks" not in worker.output()
    assert JobDeclaration.objects.get(job_name=bill.name).tenant_by == "company"


def test_a_transaction_in_statement_mode_uses_an_attempt(processes, pooler, connection):
    with pooler(2, pool_mode="statement") as running:
        processes.database_url = running.url(connection.info.dbname)
        start_worker(processes, "--no-maintain")

        processes.wait_for_status(add_group.enqueue().id, "dead")

    assert processes.value("SELECT claims FROM jobs_completed") == 2


@pytest.mark.exhaustive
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
