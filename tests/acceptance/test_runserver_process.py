"""runserver waits only for jobs that can't run again, and survives a mistake in a job."""

from __future__ import annotations

import json
import os
import signal
from contextlib import contextmanager

import pytest

from tests.acceptance.jobs import gated
from tests.acceptance.web_servers import RUNSERVER, serving
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.slow

WAITING = "can't run again"

CODE = """
from pathlib import Path
from django.utils.autoreload import autoreload_started
from django_pgjobs import job

def watch(sender, **kwargs):
    sender.extra_files.add(Path(__file__).with_suffix(".env"))

autoreload_started.connect(watch)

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
    assert WAITING not in server.output()


class TestAOnceOnlyJob:
    @pytest.fixture
    def charge(self, processes, tmp_path):
        return gated.using(max_attempts=1).enqueue(gate=str(tmp_path / "paid"))

    @pytest.fixture
    def reloading(self, processes, tmp_path, module, charge):
        """Reload while the charge and another job run. The other one must be requeued."""
        processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"JOB_MODULES": [module.stem]})
        other = gated.enqueue(gate=str(tmp_path / "gate"))

        @contextmanager
        def reload(suffix=".py", timeout=3600):
            with serving(processes, RUNSERVER, charge, other, timeout=timeout) as (server, pid):
                save_until(module.with_suffix(suffix), server, "worker stopping")
                yield server, pid
                processes.wait_for_status(other.id, "pending")

        return reload

    def wait_for_notice(self, server):
        wait_until(lambda: WAITING in server.output() or "worker stopped" in server.output(), "it")
        assert WAITING in server.output()

    @pytest.mark.exhaustive
    @pytest.mark.parametrize("suffix", sample([".py", ".env"]))
    def test_a_reload_waits_for_it(self, processes, tmp_path, charge, reloading, suffix):
        with reloading(suffix) as (server, _):
            self.wait_for_notice(server)

            (tmp_path / "paid").touch()

            processes.wait_for_status(charge.id, "completed")

    @pytest.mark.exhaustive
    def test_ctrl_c_ends_the_wait(self, processes, charge, reloading):
        with reloading() as (server, pid):
            self.wait_for_notice(server)

            os.kill(pid, signal.SIGINT)

            processes.wait_for_status(charge.id, "dead")
        assert "KeyboardInterrupt" not in server.output()

    @pytest.mark.exhaustive
    def test_the_shutdown_timeout_ends_the_wait(self, processes, charge, reloading):
        with reloading(timeout=3):
            processes.wait_for_status(charge.id, "dead")

    @pytest.mark.exhaustive
    def test_without_a_reloader_the_first_ctrl_c_waits_for_it(self, processes, tmp_path, charge):
        with serving(processes, f"{RUNSERVER} --noreload", charge) as (server, pid):
            os.kill(pid, signal.SIGINT)
            self.wait_for_notice(server)

            (tmp_path / "paid").touch()

            assert server.wait() == 0
        assert processes.status_of(charge.id) == "completed"


@pytest.mark.exhaustive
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
