"""The schedulers of two releases take turns, and no scheduled time is lost or repeated."""

from __future__ import annotations

from contextlib import contextmanager
from datetime import timedelta
from itertools import pairwise
from uuid import uuid4

import pytest

from tests.fixtures.workers import PATIENCE, wait_until
from tests.releases.sites import TODAY

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(600)]

PUT = """
from django_pgjobs import operations
operations.put_schedule("payroll.jobs.close_year", name="tick", every=1, catch_up="catch_up")
"""
RUNS = (
    "SELECT (meta ->> 'slot')::timestamptz FROM jobs_completed WHERE meta ->> 'schedule' = 'tick'"
)


def test_an_upgrade_and_its_rollback_run_each_scheduled_time_once(previous, site, tmp_path):
    @contextmanager
    def running(code, command="pgjobs_worker", *options):
        log = tmp_path / f"{uuid4()}.log"
        with (
            log.open("w") as file,
            site.start("-m", "django", command, *options, code=code, stderr=file) as process,
        ):
            try:
                # Until Django has loaded the command, SIGTERM would kill the process.
                wait_until(lambda: " started: " in log.read_text(), f"{command} starts")
                yield
                process.terminate()
                assert process.wait(PATIENCE) == 0
            finally:
                process.kill()

    def wait_for(query):
        """Wait until a query has three more rows."""
        goal = len(site.values(query)) + 3
        wait_until(lambda: len(site.values(query)) >= goal, query)

    site.manage("migrate", code=previous)
    site.connection.execute("CREATE TABLE payroll_runs (id bigserial, label text)")
    site.run(PUT, code=previous)
    with running(previous, "pgjobs_worker", "--maintain"):
        wait_for(RUNS)
        site.manage("migrate")
        site.run(PUT)
        wait_for(RUNS)
    with running(TODAY, "pgjobs_worker", "--maintain"), running(previous):
        wait_for(RUNS)
    # Runs that wait for each other when the rollback comes.
    with running(TODAY, "pgjobs_maintain"):
        wait_for("SELECT id FROM jobs_active")
    waiting = site.values(
        "UPDATE jobs_active SET status = 'blocked', held_cost = 1, "
        "held_by = 'limit django_pgjobs.schedule/tenant 0,' || (meta ->> 'exclusive') RETURNING id"
    )
    with running(previous, "pgjobs_worker", "--maintain"):
        left = "SELECT id FROM jobs_active WHERE id = ANY (%s)"
        wait_until(lambda: not site.values(left, waiting), "the waiting runs end")
        wait_for(RUNS)
        site.connection.execute("UPDATE cron_schedules SET enabled = false")
        wait_until(lambda: not site.values("SELECT id FROM jobs_active"), "all runs end")

    times = site.values(f"{RUNS} ORDER BY 1")
    assert {later - earlier for earlier, later in pairwise(times)} == {timedelta(seconds=1)}
    assert len(site.values("SELECT id FROM payroll_runs")) == len(times)
