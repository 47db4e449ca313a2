"""A worker in the web process."""

from __future__ import annotations

import os
import signal

import pytest

from tests.acceptance.fork_jobs import async_orm_after, executors_after, leave_child
from tests.acceptance.jobs import gated, quick
from tests.acceptance.web_servers import GUNICORN, RUNSERVER, UVICORN, WEB, serving
from tests.acceptance.workers import is_gone
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.slow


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


def slow(*values, id):
    return pytest.param(*values, id=id, marks=pytest.mark.exhaustive)


@pytest.mark.parametrize(
    ("command", "number", "last_line"),
    [
        pytest.param(UVICORN, signal.SIGTERM, "Finished server process", id="uvicorn"),
        slow(UVICORN, signal.SIGINT, "", id="uvicorn, Ctrl-C"),
        slow(f"{UVICORN} --workers 2", signal.SIGTERM, "Finished server", id="uvicorn workers"),
        slow(f"{GUNICORN} {WEB}:wsgi", signal.SIGTERM, "", id="gunicorn"),
        slow(
            f"{GUNICORN} --preload -k uvicorn.workers.UvicornWorker {WEB}:asgi",
            signal.SIGTERM,
            "Finished server process",
            id="uvicorn in gunicorn",
        ),
        slow(f"{RUNSERVER} --noreload", signal.SIGTERM, "", id="runserver"),
    ],
)
def test_running_jobs_finish_when_the_web_server_stops(
    processes, tmp_path, command, number, last_line
):
    gate = tmp_path / "gate"
    jobs = [definition.enqueue(str(gate)) for definition in (executors_after, async_orm_after)]
    with serving(processes, command, *jobs) as (server, _):
        server.send(number)
        wait_until(lambda: "worker stopping" in server.output(), "the worker stops")
        wait_until(lambda: last_line in server.output(), "the server has done its part")

        gate.touch()

        assert server.wait() in {0, -number}
    assert [processes.status_of(job.id) for job in jobs] == ["completed"] * 2
    assert processes.value("SELECT count(*) FROM job_workers") == 0


@pytest.mark.exhaustive
def test_a_repeated_sigterm_does_not_end_the_drain(processes, tmp_path):
    gate = tmp_path / "gate"
    job = async_orm_after.enqueue(str(gate))
    with serving(processes, RUNSERVER, job) as (server, pid):
        # The autoreloader's child exits the interpreter.
        os.kill(pid, signal.SIGTERM)
        wait_until(lambda: "worker stopping" in server.output(), "the worker stops")

        os.kill(pid, signal.SIGTERM)
        gate.touch()

        assert server.wait() == 0
    assert processes.status_of(job.id) == "completed"


def test_a_job_that_outlasts_the_shutdown_timeout_is_requeued_uncounted(processes, tmp_path):
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    with serving(processes, UVICORN, job, timeout=0.2) as (server, _):
        server.send(signal.SIGTERM)
        server.wait()

    assert processes.status_of(job.id) == "pending"
    assert processes.value("SELECT attempt FROM jobs_active WHERE id = %s", job.id) == 0


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "command", sample([UVICORN, f"{RUNSERVER} --noreload"]), ids=["uvicorn", "runserver"]
)
def test_a_requeued_job_leaves_no_child_process_behind(processes, tmp_path, command):
    job = leave_child.enqueue(str(tmp_path / "gate"))
    with serving(processes, command, job, timeout=0.2) as (server, child):
        server.send(signal.SIGTERM)
        server.wait()

        wait_until(lambda: is_gone(child), "the child ends")
