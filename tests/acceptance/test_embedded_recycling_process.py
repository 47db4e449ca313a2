"""A web server's max_requests interrupts no job, and no visitor waits for one."""

from __future__ import annotations

import signal

import pytest

from tests.acceptance.jobs import convert, gated, quick
from tests.acceptance.web_servers import GUNICORN, WEB, answers, port_of, serving
from tests.acceptance.workers import is_gone
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.exhaustive

LIMIT = 5
RECYCLING = f"{GUNICORN} --max-requests {LIMIT}"
SERVERS = {
    "threads": f"{RECYCLING} --threads 4 {WEB}:wsgi",
    "sync": f"{RECYCLING} {WEB}:wsgi",
    "preload": f"{RECYCLING} --preload --threads 4 {WEB}:wsgi",
    "uvicorn": f"{RECYCLING} -k uvicorn.workers.UvicornWorker {WEB}:asgi",
    "asgi": f"{RECYCLING} -k asgi {WEB}:asgi",
}


def visit(server, times):
    for _ in range(times):
        assert answers(port_of(server))


@pytest.mark.parametrize("name", sample(list(SERVERS)))
def test_pages_and_other_jobs_go_on_until_a_long_job_has_finished(processes, tmp_path, name):
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    with serving(processes, SERVERS[name], job, timeout=0) as (server, pid):
        visit(server, 2 * LIMIT)
        wait_until(lambda: "max_requests is reached" in server.output(), "the limit is reached")
        assert processes.wait_for_start(quick.enqueue().id) == pid

        (tmp_path / "gate").touch()

        wait_until(lambda: is_gone(pid), "the process is replaced")
        assert processes.status_of(job.id) == "completed"
        assert [one.pid for one in processes.events("start")] == [pid, pid]


def test_overlapping_jobs_of_a_few_seconds_finish_and_the_backlog_is_left(processes):
    jobs = [convert.enqueue() for _ in range(15)]
    with serving(processes, SERVERS["threads"], jobs[0], timeout=0) as (server, pid):
        visit(server, LIMIT)

        wait_until(lambda: is_gone(pid), "the process is replaced")

    assert len(processes.events("end")) == len(processes.events("start")) < len(jobs)


def test_a_usually_short_job_that_runs_long_is_waited_for_and_others_go_on(processes, tmp_path):
    config = tmp_path / "config.py"
    config.write_text(
        "def post_worker_init(worker):\n"
        "    from django_pgjobs.worker import worker\n"
        "    worker._LONG_JOB = 3\n"
    )
    short = gated.enqueue(gate=str(tmp_path))
    command = f"{SERVERS['threads']} -c {config}"
    with serving(processes, command, short, timeout=0) as (
        server,
        pid,
    ):
        processes.wait_for_status(short.id, "completed")
        job = gated.enqueue(gate=str(tmp_path / "gate"))
        processes.wait_for_start(job.id)

        visit(server, LIMIT)
        wait_until(lambda: "max_requests is reached" in server.output(), "the limit is reached")

        assert "replacing this process" not in server.output()
        assert processes.wait_for_start(quick.enqueue().id) == pid
        (tmp_path / "gate").touch()
        wait_until(lambda: is_gone(pid), "the process is replaced")
        assert processes.status_of(job.id) == "completed"


@pytest.mark.parametrize("name", SERVERS)
def test_an_idle_process_is_replaced_at_the_limit(processes, name):
    job = quick.enqueue()
    with serving(processes, SERVERS[name], job) as (server, pid):
        processes.wait_for_status(job.id, "completed")

        visit(server, LIMIT - 1)

        wait_until(lambda: is_gone(pid), "the process is replaced")
        visit(server, 1)


def test_the_wait_is_bounded_and_pages_are_served_during_the_drain(processes, tmp_path):
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    config = tmp_path / "config.py"
    config.write_text(
        "def post_worker_init(worker):\n"
        "    from django_pgjobs.embedded import lifecycle\n"
        "    lifecycle._RECYCLE_WITHIN = 0.5\n"
    )
    with serving(processes, f"{SERVERS['threads']} -c {config}", job) as (server, pid):
        visit(server, LIMIT)
        wait_until(lambda: "worker stopping" in server.output(), "the worker stops")

        visit(server, LIMIT)

        assert processes.status_of(job.id) == "running"
        (tmp_path / "gate").touch()
        wait_until(lambda: is_gone(pid), "the process is replaced")


def test_sigterm_is_not_postponed(processes, tmp_path):
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    with serving(processes, SERVERS["threads"], job, timeout=0.2) as (server, _):
        visit(server, LIMIT)

        server.send(signal.SIGTERM)

        assert server.wait() == 0
    assert processes.status_of(job.id) == "pending"
