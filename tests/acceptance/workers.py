"""Observe and kill the processes of real workers."""

from __future__ import annotations

import json
from pathlib import Path

from django_pgjobs.models import ActiveJob, JobWorker
from tests import factories
from tests.fixtures.workers import wait_until
from tests.store import calls

PURPOSES = """
    SELECT array_agg(purpose ORDER BY purpose)
    FROM pg_stat_activity, split_part(application_name, ' ', 2) AS purpose WHERE usename = %s
"""
STANDBY = ["claim", "finish", "listen"]


def wait_for_heartbeats(count=2):
    """Wait for heartbeats. The first may have begun before this call."""
    for _ in range(count):
        newer = JobWorker.objects.filter(heartbeat_at__gt=factories.server_now())
        wait_until(newer.exists, "the next heartbeat")


def kill_and_reap(processes, worker):
    worker.kill()

    def reap():
        ActiveJob.objects.filter(status="running").update(lease_expires=factories.server_now())
        return calls.reap(processes.connection)

    wait_until(reap, "the job is reaped")


def result_of(processes, job_id):
    return processes.value("SELECT result FROM jobs_completed WHERE id = %s", job_id)


def is_gone(pid):
    """Return whether the process no longer exists or is a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


def add_hook(processes, *, failing_calls, **settings):
    """Give the processes a hook. Return a file that gets a character for each call."""
    calls = processes.folder / "calls"
    processes.environment.update(
        PGJOBS_TEST_SETTINGS=json.dumps({"JOB_MODULES": ["tests.worker.hooked"], **settings}),
        HOOK_CALLS=str(calls),
        HOOK_FAILURES=failing_calls,
    )
    return calls
