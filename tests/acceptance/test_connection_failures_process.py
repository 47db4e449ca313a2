"""Connection failures of real workers."""

from __future__ import annotations

import os
import re
import signal

import pytest

from tests.acceptance.jobs import gated, quick
from tests.chaos.proxy import Proxy
from tests.fixtures.database import url_of
from tests.fixtures.workers import running_processes, wait_until

pytestmark = pytest.mark.slow

#: Leases do not run out in the time of a test, and no heartbeat comes to the rescue.
SELDOM = {"LEASE_DURATION": 900.0, "HEARTBEAT_INTERVAL": 300.0}


@pytest.fixture
def proxy(connection):
    with Proxy(connection.info.port) as proxy:
        yield proxy


@pytest.fixture
def release_claims(connection):
    """Make each claim wait in the server, until the function that this returns is called."""

    def release():
        connection.execute("SELECT pg_advisory_unlock_all()")

    connection.execute(HOLD_CLAIMS)
    yield release
    release()
    connection.execute("DROP FUNCTION hold_claim CASCADE")


def test_a_job_whose_claim_response_was_lost_runs_soon(release_claims, through, proxy):
    job = quick.enqueue()
    # Maintenance that is muted in a transaction would keep its locks, and could block the claim.
    worker = through.worker("--queues", "default", "--no-maintain", durations=SELDOM)
    wait_until(lambda: through.value(IS_CLAIM_HELD), "the claim waits")

    proxy.mute()
    release_claims()
    through.wait_for_status(job.id, "running")
    proxy.unmute()

    through.wait_for_status(job.id, "completed")
    assert re.search(r"orphaned claims.* count=1\b", worker.output())
    assert [(noted.claim, noted.name) for noted in through.events()] == [(2, "start"), (2, "end")]
    assert through.value("SELECT attempt FROM jobs_completed WHERE id = %s", job.id) == 1
    through.check_invariants([job.id])


def test_a_worker_recovers_from_unresponsive_connections(processes):
    """As in a network that drops all packets without closing connections."""
    worker = processes.worker(durations=SELDOM | {"STATEMENT_TIMEOUT": 1.0})
    processes.wait_for_status(quick.enqueue().id, "completed")
    # A backend that is stopped during a statement may hold a lock of the whole server.
    processes.wait_for_sleepers(1)
    stopped = [pid for (pid,) in processes.connection.execute(OURS, ["pgjobs (claim|finish)"])]
    for pid in stopped:
        os.kill(pid, signal.SIGSTOP)
    try:
        processes.wait_for_status(quick.enqueue().id, "completed")
    finally:
        for pid in stopped:
            os.kill(pid, signal.SIGCONT)

    assert len(stopped) == 2
    assert "the server has not responded for" in worker.output()


@pytest.mark.exhaustive
def test_a_worker_outlives_a_standby_that_is_read_only_for_a_while(processes, tmp_path):
    name = processes.connection.info.dbname
    gate = tmp_path / "gate"
    held = gated.enqueue(gate=str(gate))
    worker = processes.worker("--maintain", durations=SELDOM)
    processes.wait_for_start(held.id)
    processes.connection.execute(f"ALTER DATABASE {name} SET default_transaction_read_only = on")
    try:
        processes.connection.execute(TERMINATE)
        gate.touch()
        wait_until(lambda: "Writing outcomes failed" in worker.output(), "it is refused")
    finally:
        processes.connection.execute(f"ALTER DATABASE {name} RESET ALL")

    # Its connections are still read-only. It must leave them.
    processes.wait_for_status(held.id, "completed")
    processes.wait_for_status(quick.enqueue().id, "completed")
    assert "read-only transaction (25006)" in worker.output()
    assert "Traceback" not in worker.output()
    assert len(processes.events("start")) == 2
    processes.check_invariants([event.job_id for event in processes.events("end")])


@pytest.mark.exhaustive
def test_a_worker_waits_for_connections_when_there_are_none_left(role, processes, tmp_path):
    processes.connection.execute(f"ALTER ROLE {role} CONNECTION LIMIT 2")
    address = url_of(processes.connection, role=role)
    with running_processes(tmp_path, address, processes.connection) as limited:
        worker = limited.worker()
        wait_until(lambda: f'too many connections for role "{role}"' in worker.output(), "limit")

        processes.connection.execute(f"ALTER ROLE {role} CONNECTION LIMIT -1")

        limited.wait_for_status(quick.enqueue().id, "completed")


HOLD_CLAIMS = """
    SELECT pg_advisory_lock(1);
    CREATE FUNCTION hold_claim() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
        AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
    CREATE TRIGGER hold_claim BEFORE UPDATE ON jobs_active
        FOR EACH ROW WHEN (NEW.status = 'running') EXECUTE FUNCTION hold_claim();
"""

OURS = """
    SELECT pid FROM pg_stat_activity
    WHERE application_name ~ %s AND datname = current_database()
"""

TERMINATE = """
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE application_name LIKE 'pgjobs %' AND datname = current_database()
"""

IS_CLAIM_HELD = """
    SELECT EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE locktype = 'advisory' AND objid = 1 AND NOT granted AND datname = current_database())
"""
