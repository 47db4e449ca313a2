"""Incidents in which workers keep running, but get no connection or no process for their jobs."""

from __future__ import annotations

import os
import secrets
import signal
from urllib.parse import urlsplit

import psycopg
import pytest

from tests.incidents.site import PATIENCE

pytestmark = pytest.mark.exhaustive

JOBS = "tests.incidents.denied_jobs"
KINDS = ("plain", "atomic", "once", "in_loop", "in_process")

SESSIONS = """
SELECT count(*) FROM pg_stat_activity WHERE application_name ~ '^pgjobs (claim|finish) '
"""


def enqueue(on_call, *names):
    on_call.shell("\n".join([f"from {JOBS} import *", *(f"{name}.enqueue()" for name in names)]))


def stop(*processes):
    for process in processes:
        process.terminate()
    assert [process.wait(PATIENCE) for process in processes] == [0] * len(processes)


def rotate_password(site, statement):
    """Give the workers' role a new password, and return the environment that has it."""
    url, password = site.server.url(), secrets.token_hex(8)
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute(f"{statement} workers LOGIN SUPERUSER PASSWORD '{password}'")
    parts = urlsplit(url)
    return {
        "DATABASE_URL": url.replace(f"{parts.username}:{parts.password}", f"workers:{password}")
    }


@pytest.mark.parametrize("holder", ["stays", "leaves"])
def test_the_password_is_rotated(site, on_call, holder):
    site.pgjobs["JOB_MODULES"] = [JOBS]
    site.environment |= rotate_password(site, "CREATE ROLE")
    emails = site.pgjobs["ALERT_EMAILS"] = []
    maintenance = site.start("pgjobs_maintain", until="partitioner")
    emails.append("ops@example.com")
    # The first worker holds the lease on the alerts, and the second keeps no session for them.
    first = site.worker()
    on_call.wait(lambda: site.value("SELECT count(*) FROM pgjobs_alerts"), "the first check")
    second = site.worker()
    on_call.wait(lambda: site.value(SESSIONS) == 4, "the sessions of both workers")

    site.environment |= rotate_password(site, "ALTER ROLE")
    if holder == "leaves":
        stop(first)
    enqueue(on_call, *KINDS)

    problem = on_call.paged("can't get a database connection")
    assert f" {len(KINDS)} jobs" in problem.title
    alert = " ".join(site.mail.messages[0].get_content().split())
    assert "Restart the workers" in alert
    assert "authentication failed" not in alert
    logs = "".join(worker.output() for worker in (first, second))
    assert "password authentication failed" in logs

    site.worker("--maintain")
    stop(first, second, maintenance)
    on_call.recovered(completed=len(KINDS))
    ends = site.value("SELECT array_agg(attempt || ' ' || result) FROM jobs_completed")
    assert ends == ["1 60"] * len(KINDS)


def write_settings(folder):
    """Return a settings file without which a worker's children can't start."""
    (folder / "release").mkdir()
    settings = folder / "release" / "release_settings.py"
    settings.write_text("from tests.incidents.settings import *")
    return settings


def test_no_child_process_starts(site, on_call, tmp_path):
    settings = write_settings(tmp_path)
    site.pgjobs["JOB_MODULES"] = [JOBS]
    site.maintenance()
    old = site.worker("--pythonpath", str(settings.parent), "--settings", settings.stem)

    settings.unlink()
    enqueue(on_call, "in_process", "in_process")

    assert "restart it" in on_call.paged("No child process can be started").text
    site.worker()
    stop(old)
    on_call.recovered(completed=2)


def test_no_supervised_worker_starts(site, on_call, tmp_path):
    settings = write_settings(tmp_path)
    options = "--pythonpath", str(settings.parent), "--settings", settings.stem
    old = site.worker("--processes", "2", *options, "--maintain")
    on_call.wait(lambda: site.value("SELECT count(*) = 2 FROM job_workers"), "both workers")

    settings.unlink()
    for pid in site.value("SELECT array_agg(pid) FROM job_workers"):
        os.kill(pid, signal.SIGTERM)

    on_call.alerted("maintenance process is not running")
    assert old.poll() is None
