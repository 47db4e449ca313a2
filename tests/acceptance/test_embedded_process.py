"""A worker in the web process."""

from __future__ import annotations

from tests.acceptance.jobs import quick

SITE = """
from time import sleep
from django.test import Client
from django_pgjobs.embedded import run_worker_here
from django_pgjobs.models import ActiveJob

run_worker_here()
for _ in range(2):
    Client(raise_request_exception=False).get("/")
while ActiveJob.objects.exists():
    sleep(0.05)
"""


def test_jobs_run_beside_requests_until_the_process_exits(processes):
    job = quick.enqueue()

    # With nothing to finish, the exit does not wait for the timeout.
    site = processes.start("shell", "-c", SITE, durations={"SHUTDOWN_TIMEOUT": 3600})

    assert site.wait() == 0, site.output()
    assert processes.status_of(job.id) == "completed"
    # It has left the list, and so has drained.
    assert processes.value("SELECT count(*) FROM job_workers") == 0
    assert "Traceback" not in site.output()
    processes.check_invariants([job.id])
