"""Real workers on a server whose clock jumps, by means of libfaketime."""

from __future__ import annotations

import json
import os
import signal
from datetime import timedelta
from pathlib import Path

import pytest

from tests import factories
from tests.acceptance.jobs import gated, quick
from tests.fixtures.workers import wait_until
from tests.own_server import insert_job, migrated_server
from tests.tiers import sample
from tools import postgres

pytestmark = pytest.mark.exhaustive

HOUR = 3600
HAS_REAPED = (
    "SELECT (facts ->> 'reaped_at')::timestamptz > now() - interval '1 min' FROM database_state"
)


@pytest.fixture
def own_server(monkeypatch):
    library = next(Path("/usr/lib").glob("**/faketime/libfaketime.so.1"), None)
    if library is None:
        (pytest.fail if "CI" in os.environ else pytest.skip)("libfaketime is not installed.")
    with migrated_server() as server:
        set_clock(server, 0)
        prefix = [
            "env",
            f"LD_PRELOAD={library}",
            f"FAKETIME_TIMESTAMP_FILE={server.data_dir / 'offset'}",
            "FAKETIME_NO_CACHE=1",
            "FAKETIME_DONT_FAKE_MONOTONIC=1",
        ]
        server.stop()
        run = postgres.run_as_server
        with monkeypatch.context() as patch:
            patch.setattr(
                postgres,
                "run_as_server",
                lambda command, **options: run(prefix + command, **options),
            )
            server.start()
        yield server


def set_clock(server, offset):
    new = server.data_dir / "offset.new"
    new.write_text(f"{offset:+}\n")
    new.chmod(0o644)
    new.replace(server.data_dir / "offset")


@pytest.mark.exhaustive
@pytest.mark.parametrize("successor", sample(["standby", "new", "once"]))
def test_a_forward_jump_takes_no_job_from_a_healthy_worker(
    own_server, own_processes, tmp_path, successor
):
    processes, gate = own_processes, tmp_path / "gate"
    job_id = insert_job(processes.connection, gated, gate=str(gate))
    durations = {"LEASE_DURATION": 600.0}
    worker, leader = processes.worker(durations=durations), processes.maintenance(durations)
    processes.wait_for_start(job_id)
    wait_until(lambda: processes.value(HAS_REAPED), "the leader runs the reaper")
    if successor == "standby":
        processes.maintenance(durations)
    leader.kill()

    # The worker's next heartbeat comes only after the reaper's next run.
    worker.send(signal.SIGSTOP)
    set_clock(own_server, HOUR)
    if successor != "standby":
        processes.start(
            "pgjobs_maintain", *["--once"] * (successor == "once"), durations=durations
        )
    wait_until(lambda: processes.value(HAS_REAPED), "the successor runs the reaper")
    worker.send(signal.SIGCONT)
    gate.touch()

    processes.wait_for_status(job_id, "completed")
    assert processes.value("SELECT claims FROM jobs_completed") == 1


def test_after_a_jump_back_maintenance_resumes_and_health_names_what_is_stalled(
    own_server, own_processes
):
    processes = own_processes
    set_clock(own_server, HOUR)
    processes.connection.execute(
        "INSERT INTO cron_schedules (name, job_name, cron_expression, timezone) "
        "VALUES ('tick', 'tests.noop', '* * * * * *', 'UTC')"
    )
    leader = processes.maintenance()
    wait_until(lambda: processes.value("SELECT count(*) FROM cron_runs"), "the schedule fires")
    leader.kill()

    set_clock(own_server, 0)
    successor = processes.maintenance()
    wait_until(lambda: "became leader" in successor.output(), "the dead leader is replaced")
    health = processes.start("pgjobs_health", "--json")

    assert health.wait() == 1
    report = json.loads(health.output())
    assert report["problem_details"][0]["kind"] == "clock"
    assert "'tick'" in report["problems"][0]


def test_a_burst_worker_stays_long_enough_to_recover_a_lost_job(processes):
    is_up = "SELECT now() - pg_postmaster_start_time() > interval '3 s'"
    wait_until(lambda: processes.value(is_up), "the server has been up for a lease")
    job = factories.running_job(job_name=quick.name, payload={}, lease_expired_by=timedelta(1))

    assert processes.start("pgjobs_worker", "--maintain", "--until-empty").wait() == 0
    assert processes.status_of(job.id) == "completed"
