"""Neither a busy site nor a new one sends an alert. Run by ``make search NAME=incidents``."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from threading import Event

import psycopg
import pytest

from tests.fixtures.workers import wait_until
from tests.incidents.site import PATIENCE, migrated_site

SECONDS = 60 * int(os.environ.get("PGJOBS_CALM_MINUTES", "30"))


def test_a_calm_site_sends_no_alert(tmp_path):
    with migrated_site(tmp_path, {"JOB_MODULES": ["tests.incidents.calm_jobs"]}) as site:
        running = [site.maintenance(), site.worker()]
        code = f"from tests.incidents.calm_jobs import produce; produce({SECONDS})"
        producer = site.start("shell", "--command", code)
        for _deploy in range(2):
            with suppress(subprocess.TimeoutExpired):
                producer.wait(SECONDS / 3)
            # A rolling deploy: half a minute without a worker would be an incident.
            old, running = running, [site.maintenance(), site.worker()]
            for process in old:
                process.terminate()
                assert process.wait(PATIENCE) == 0
        assert producer.wait(SECONDS) == 0

        completed = site.value("SELECT count(*) FROM jobs_completed WHERE status = 'completed'")
        print(f"{completed} jobs in {SECONDS} s; emails: {site.subjects}")
        assert completed > 4 * SECONDS
        assert site.subjects == []
        # The silence counts only if an email can arrive, and a process has been checking.
        assert site.value("SELECT count(*) FROM pgjobs_alerts WHERE expires_at > now()") == 1
        site.run("pgjobs_test_alert")
        assert len(site.subjects) == 1


@pytest.mark.parametrize("number", range(10))
def test_a_new_site_sends_no_alert(tmp_path, number):
    """The other incidents overload the machine. Every second site is sure of a lock timeout."""
    pgjobs = {"JOB_MODULES": ["tests.incidents.jobs"], "ALERT_INTERVAL": 1.5}
    with migrated_site(tmp_path, pgjobs) as site:
        site.run("pgjobs_enqueue", "tests.incidents.jobs.send_mail")
        with psycopg.connect(site.server.url()) as report:
            if number % 2:
                report.execute("SELECT FROM jobs_completed, job_attempts")
            until = "Lock timeout" if number % 2 else "worker started"
            site.start("pgjobs_worker", "--maintain", until=until)
            wait_until(
                lambda: site.value("SELECT count(*) FROM jobs_completed"),
                "the job has run",
                patience=PATIENCE,
            )
        # Only time can show that no email is coming.
        Event().wait(10 * pgjobs["ALERT_INTERVAL"])

        assert site.subjects == []
        assert site.value("SELECT count(*) FROM pgjobs_alerts") == 1
