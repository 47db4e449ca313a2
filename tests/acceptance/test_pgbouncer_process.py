"""Real workers and maintenance that reach PostgreSQL through PgBouncer in transaction mode."""

from __future__ import annotations

import json
import signal

import psycopg
import pytest

from django_pgjobs import enqueue_many
from django_pgjobs.models import CronSchedule, TenantConfig
from django_pgjobs.operations import actions
from tests.acceptance.jobs import gated, gated_in_transaction, quick, quick_pair
from tests.fixtures.database import url_of
from tests.fixtures.pgbouncer import session_state
from tests.fixtures.workers import running_processes, wait_until
from tools.pgbouncer import PgBouncer

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def pooled(pooled_url, connection, tmp_path):
    """Start processes with the default settings that share one server connection."""
    with running_processes(tmp_path, pooled_url, connection) as processes:
        yield processes


@pytest.fixture
def serializable(connection):
    """Give every new session of the database a different default isolation level."""
    alter = f"ALTER DATABASE {connection.info.dbname}"
    connection.execute(f"{alter} SET default_transaction_isolation = 'serializable'")
    yield
    connection.execute(f"{alter} RESET ALL")


@pytest.mark.slow
def test_nothing_is_left_in_the_sessions_of_the_pool(pooled, pooled_url, tmp_path):
    """Claims of all kinds, gates of all kinds, maintenance, a cancellation."""
    TenantConfig.objects.create(tenant_id=7, max_concurrent_jobs=2)
    CronSchedule.objects.create(
        name="each minute", job_name=quick.name, cron_expression="* * * * *"
    )
    gate = tmp_path / "gate"
    held = gated.enqueue(gate=str(gate))
    pooled.maintenance()
    worker = pooled.worker()
    pooled.wait_for_start(held.id)
    jobs = enqueue_many(
        quick.using(tenant=tenant).prepare(number=number)
        for tenant in (0, 7, 8)
        for number in range(50)
    )
    jobs += enqueue_many(
        one for _ in range(20) for one in (quick_pair.prepare(), quick.using(group="g").prepare())
    )

    jobs.append(quick.using(after=jobs[:3]).enqueue())

    # And those that the schedule has fired meanwhile.
    wait_until(lambda: len(pooled.events("end")) >= 191, "the jobs run")
    actions.cancel(None, [held.id], reason="enough")
    gate.touch()

    pooled.wait_until_empty()
    # Its handler finishes without looking at the cancellation.
    assert pooled.status_of(held.id) == "completed"
    with psycopg.connect(pooled_url, autocommit=True, prepare_threshold=None) as client:
        assert session_state(client) == {}
    assert pooled.value("SELECT idle_queues FROM job_workers") == []
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0
    (warning,) = (line for line in worker.output().splitlines() if "WARNING" in line)
    assert "transaction mode" in warning
    pooled.check_invariants([job.id for job in jobs] + [held.id], quiet=False)


def test_another_isolation_level_by_default_does_not_matter(
    serializable, pooler, connection, tmp_path
):
    environment = {"PGJOBS_TEST_SETTINGS": json.dumps({"LISTEN": False})}
    with (
        pooler(8) as running,
        running_processes(
            tmp_path, running.url(connection.info.dbname), connection, environment
        ) as processes,
    ):
        enqueued = [job.id for job in enqueue_many(quick.prepare(number=n) for n in range(2_000))]
        workers = [processes.worker("--maintain"), processes.worker("--maintain")]

        processes.wait_until_empty()

        assert [worker.output() for worker in workers if "serialize" in worker.output()] == []
        processes.check_invariants(enqueued)


@pytest.mark.slow
def test_a_worker_that_dies_loses_nothing(pooler, connection, tmp_path):
    environment = {"PGJOBS_TEST_SETTINGS": json.dumps({"LISTEN": False})}
    gate = tmp_path / "gate"
    jobs = [handler.enqueue(gate=str(gate)).id for handler in (gated, gated_in_transaction)]
    with (
        pooler(8) as running,
        running_processes(
            tmp_path, running.url(connection.info.dbname), connection, environment
        ) as processes,
    ):
        processes.maintenance()
        first = processes.worker()
        for job_id in jobs:
            processes.wait_for_start(job_id)

        first.kill()
        processes.worker()
        for job_id in jobs:
            processes.wait_for_start(job_id, claim=2)
        gate.touch()

        processes.wait_until_empty()
        processes.check_invariants(jobs)


def test_a_worker_follows_a_pooler_from_session_to_transaction_mode(
    pgbouncer, connection, tmp_path
):
    before = PgBouncer(url_of(connection), settings={"pool_mode": "session"})
    after = PgBouncer(url_of(connection), settings={"default_pool_size": 1})
    after.port, url = before.port, before.url(connection.info.dbname)
    with running_processes(tmp_path, url, connection) as processes:
        with before.running():
            worker = processes.worker(durations={"POLL_INTERVAL": 300.0, "LEASE_DURATION": 60.0})
            processes.wait_for_sleepers(1)
            processes.wait_for_status(quick.enqueue().id, "completed")
            assert "transaction mode" not in worker.output()
        with after.running():
            processes.wait_for_sleepers(0)
            processes.wait_for_status(quick.enqueue().id, "completed")

            wait_until(lambda: "transaction mode" in worker.output(), "the worker notices")
            with psycopg.connect(url, autocommit=True, prepare_threshold=None) as client:
                assert session_state(client) == {}


def test_a_worker_listens_on_a_direct_connection(pooled_url, connection, tmp_path):
    """Its next poll would be in five minutes."""
    environment = {
        "PGJOBS_TEST_SETTINGS": json.dumps({"LISTEN_DATABASE": "direct"}),
        "PGJOBS_TEST_DIRECT_URL": url_of(connection),
    }
    with running_processes(tmp_path, pooled_url, connection, environment) as processes:
        processes.worker(durations={"POLL_INTERVAL": 300.0})
        query = (
            "SELECT EXISTS (SELECT FROM job_workers WHERE idle_since < now() - interval '1.5 s')"
        )
        wait_until(lambda: processes.value(query), "the worker sleeps")

        job = quick.enqueue()

        processes.wait_for_status(job.id, "completed")
        with psycopg.connect(pooled_url, autocommit=True, prepare_threshold=None) as client:
            assert session_state(client) == {}
