"""Behind Pgpool-II, interruptions cause no failover, and writes reach the primary."""

from __future__ import annotations

import json
import os
import re

import psycopg
import pytest

from django_pgjobs import operations
from django_pgjobs.store.execute import execute
from django_pgjobs.store.monitoring.jobs import job_query_comment
from tests import factories
from tests.acceptance import pgpool_jobs as jobs
from tests.fixtures.workers import wait_until
from tests.own_server import migrated_server
from tools.debian import ProgramError
from tools.pgpool import find_pgpool, running_pgpool

pytestmark = pytest.mark.exhaustive


@pytest.fixture(scope="module", autouse=True)
def program():
    try:
        find_pgpool()
    except ProgramError as error:
        if "CI" in os.environ:
            raise
        pytest.skip(str(error))


@pytest.fixture
def pgpool(processes):
    """Connect the processes through Pgpool-II. The test itself stays connected directly."""
    with running_pgpool(processes.database_url) as running:
        processes.database_url = running.url
        yield running


def start_worker(processes, **settings):
    settings["JOB_MODULES"] = [jobs.__name__]
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
    processes.worker(durations={"LEASE_DURATION": 600, "TIMEOUT_GRACE": 600})


def check_unlocked_without_failover(processes, pgpool):
    wait_until(lambda: processes.value("SELECT pg_try_advisory_xact_lock(4711)"), "it unlocks")
    with psycopg.connect(pgpool.url, connect_timeout=30) as through:
        through.execute("SELECT 1")
    assert not has_failed_over(pgpool)


@pytest.mark.parametrize("listen", [True, False])
def test_a_timeout_in_a_query_causes_no_failover(processes, pgpool, listen):
    killed = "SELECT sessions_killed FROM pg_stat_database WHERE datname = current_database()"
    before = processes.value(killed)
    jobs.time_out.enqueue(jobs.STUBBORN)
    start_worker(processes, LISTEN=listen)

    wait_until(
        lambda: processes.value("SELECT 1 FROM jobs_completed") or has_failed_over(pgpool),
        "it times out",
    )

    check_unlocked_without_failover(processes, pgpool)
    # Pgpool-II doesn't notice every termination.
    assert processes.value(killed) == before


def has_failed_over(pgpool):
    return "degenerat" in pgpool.log.read_text()


def test_a_force_stop_from_a_direct_connection_causes_no_failover(processes, pgpool):
    hung = [jobs.hang_forever.enqueue(query).id for query in ("", "SELECT pg_sleep(600)")]
    start_worker(processes)
    for job_id in hung:
        processes.wait_for_start(job_id)

    assert all(map(operations.force_stop, hung))

    check_unlocked_without_failover(processes, pgpool)


def test_a_force_stop_through_pgpool_spares_the_session_of_an_older_worker(processes, pgpool):
    job = factories.running_job()
    with psycopg.connect(pgpool.url) as handler:
        handler.execute(f"{job_query_comment(job.id)} SELECT 1")

        assert processes.start("pgjobs_cancel", str(job.id), "--force").wait() == 0

        handler.execute("SELECT 1")
    assert processes.status_of(job.id) == "cancelled"


@pytest.mark.exhaustive
def test_writes_that_look_like_reads_reach_the_primary(processes):
    settings = {"allow_sql_comments": "on", "write_function_list": "some_other_function"}
    with (
        migrated_server() as primary,
        primary.standby() as standby,
        running_pgpool(
            primary.url(), standby.url(), log_per_node_statement="on", **settings
        ) as pgpool,
        psycopg.connect(pgpool.url, autocommit=True) as through,
    ):
        assert through.execute("/* a read */ SELECT pg_is_in_recovery()").fetchone() == (True,)
        processes.database_url = pgpool.url

        code = f"import {jobs.__name__} as jobs; jobs.enqueue_in_every_way()"
        assert processes.start("shell", "-c", code).wait() == 0
        execute(through, "epochs/move_epoch", {})
        for name in ("enqueue/wake_workers", "claim/wake_idle_workers"):
            execute(through, name, {"queue": "a", "queues": ["a"], "count": 1})
            nodes = re.findall(rf"node id: (\d).* {name.split('/')[1]} ", pgpool.log.read_text())
            assert set(nodes) == {"0"}
        with through.transaction(), psycopg.connect(primary.url()) as direct:
            execute(through, "gates/lock_gates", {"gates": ["a"], "timeout": "1s"})
            assert direct.execute("SELECT FROM pg_locks WHERE locktype = 'advisory'").rowcount
