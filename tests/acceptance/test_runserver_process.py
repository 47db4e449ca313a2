"""runserver doesn't keep a developer waiting for a job, or down after a mistake in one."""

from __future__ import annotations

import json
import os
import signal

import pytest

from tests.acceptance.jobs import gated
from tests.acceptance.web_servers import RUNSERVER, serving
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.slow

CODE = """
from django_pgjobs import job

@job(max_attempts=3)
def pack(): ...

urlpatterns = []
"""


@pytest.fixture
def module(processes, tmp_path):
    path = tmp_path / "edited.py"
    path.write_text(CODE)
    processes.environment["PYTHONPATH"] = os.pathsep.join(
        filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")])
    )
    return path


def save_until(module, server, line):
    """Save a file repeatedly, because the reloader misses a change before its first scan."""
    wait_until(lambda: module.touch() or line in server.output(), repr(line))


@pytest.mark.parametrize("options", sample(["", "--noreload"]))
def test_ctrl_c_requeues_a_running_job(processes, tmp_path, options):
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    with serving(processes, f"{RUNSERVER} {options}", job, timeout=3600) as (server, pid):
        os.kill(pid, signal.SIGINT)

        assert server.wait() == 0
    assert processes.status_of(job.id) == "pending"
    assert options or "waiting up to 0 s" in server.output()


@pytest.mark.exhaustive
def test_a_reload_requeues_a_running_job_after_a_moment(processes, tmp_path, module):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [module.stem]})
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    with serving(processes, RUNSERVER, job, timeout=3600) as (server, _):
        save_until(module, server, "worker stopping")

        processes.wait_for_status(job.id, "pending")
    assert "waiting up to 0 s" not in server.output()


@pytest.mark.parametrize(
    "setting", sample(["PGJOBS['JOB_MODULES'] = ['edited']", "ROOT_URLCONF = 'edited'"])
)
def test_the_server_comes_back_when_a_mistake_is_corrected(processes, tmp_path, module, setting):
    (tmp_path / "own.py").write_text(f"from tests.acceptance.settings import *\n{setting}")
    processes.environment["DJANGO_SETTINGS_MODULE"] = "own"
    module.write_text(CODE.replace("max_attempts", "max_atempts"))
    server = processes.start("runserver", "127.0.0.1:0")
    try:
        wait_until(lambda: "max_atempts" in server.output(), "the error")

        module.write_text(CODE)

        save_until(module, server, "development server at")
    finally:
        server.insist(signal.SIGTERM)
