"""Connection counts of real workers."""

from __future__ import annotations

import re
import signal

import pytest

from tests.acceptance.jobs import gated_in_transaction, quick
from tests.acceptance.workers import PURPOSES, STANDBY
from tests.fixtures.database import url_of
from tests.fixtures.workers import running_processes, wait_until

pytestmark = pytest.mark.exhaustive

COUNT = "SELECT count(*) FROM pg_stat_activity WHERE usename = %s"


LONG_LEASES = {"LEASE_DURATION": 900.0}

REFUSE_LEADER = """
    CREATE FUNCTION refuse_leader() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER refuse_leader BEFORE INSERT ON maintenance_leader
        FOR EACH ROW EXECUTE FUNCTION refuse_leader();
"""

#: Of handlers.
QUERIES = """
    SELECT query FROM pg_stat_activity
    WHERE usename = %s AND state = 'idle in transaction'
"""


def queries(limited, role) -> list[str]:
    """Return what the handlers have executed last."""
    return sorted(query for (query,) in limited.connection.execute(QUERIES, [role]))


@pytest.fixture
def limited(role, connection, tmp_path):
    """Start processes as a role whose connections are counted."""
    with running_processes(tmp_path, url_of(connection, role=role), connection) as processes:
        yield processes


@pytest.mark.slow
def test_a_worker_uses_the_documented_number_of_connections(limited, role, tmp_path):
    """Three of its own, and one for each handler that uses the ORM."""
    worker = limited.worker("--concurrency", "3")
    first = quick.enqueue().id
    limited.wait_for_status(first, "completed")
    gate = tmp_path / "gate"

    jobs = [gated_in_transaction.enqueue(gate=str(gate)).id for _ in range(4)]
    wait_until(lambda: limited.value(COUNT, role) == 3 + 3, "all are connected")
    marked = sorted(f"/* pgjobs job={job_id} */ SELECT 1" for job_id in jobs[:3])
    wait_until(lambda: queries(limited, role) == marked, "their queries name their jobs")
    gate.touch()
    limited.wait_until_empty()

    wait_until(lambda: limited.value(COUNT, role) == 3, "handlers have let go of theirs")
    assert "WARNING" not in worker.output()
    limited.check_invariants([first, *jobs])


@pytest.fixture
def allow_leader(connection):
    """Make every candidate lose the election, until the function that this returns is called."""

    def allow():
        connection.execute("DROP FUNCTION IF EXISTS refuse_leader CASCADE")

    connection.execute(REFUSE_LEADER)
    yield allow
    allow()


@pytest.fixture
def standby(allow_leader, limited, role):
    """Return a worker that has been woken for a job, and holds three connections."""
    worker = limited.worker("--maintain", durations=LONG_LEASES | {"POLL_INTERVAL": 300.0})
    limited.wait_for_sleepers(1)
    limited.wait_for_status(quick.enqueue().id, "completed")
    wait_until(lambda: limited.value(PURPOSES, role) == STANDBY, "it holds three")
    return worker


def test_only_the_leader_holds_a_fourth_connection(standby, allow_leader, limited, role):
    allow_leader()

    wait_until(lambda: "became leader" in standby.output(), "it takes over")
    wait_until(lambda: limited.value(PURPOSES, role) == [*STANDBY, "maintenance"], "it holds four")


def test_a_leader_that_cannot_connect_lets_its_lease_expire(standby, allow_leader, limited, role):
    limited.connection.execute(f"ALTER ROLE {role} CONNECTION LIMIT 3")
    allow_leader()

    failure = "Maintenance of 'default' failed, will retry"
    wait_until(lambda: standby.output().count(failure) >= 2, "it has tried again")

    assert standby.output().count("became leader") <= 1


def test_two_workers_with_three_threads_leave_four_of_twenty_connections(limited, role, tmp_path):
    limited.connection.execute(f"ALTER ROLE {role} CONNECTION LIMIT 16")
    options, gate = ("--maintain", "--concurrency", "3"), tmp_path / "gate"
    first = limited.worker(*options, durations=LONG_LEASES)
    wait_until(lambda: "became leader" in first.output(), "the first leads")
    second = limited.worker(*options, durations=LONG_LEASES)

    jobs = [gated_in_transaction.enqueue(gate=str(gate)).id for _ in range(12)]
    wait_until(lambda: len(queries(limited, role)) == 6, "all threads are connected")
    gate.touch()
    limited.wait_until_empty()
    first.send(signal.SIGTERM)
    wait_until(lambda: "became leader" in second.output(), "the second takes over")

    assert "too many connections" not in first.output() + second.output()
    limited.check_invariants(jobs)


def test_a_worker_warns_if_it_may_exceed_the_connection_limit(limited, role):
    limited.connection.execute(f"ALTER ROLE {role} CONNECTION LIMIT 6")

    worker = limited.worker("--concurrency", "3")

    assert re.search(r"CONNECTION LIMIT.* 6\b.* 0\b", worker.output())
