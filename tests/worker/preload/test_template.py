"""The life of the template process. The acceptance tests run the pools in both modes."""

from __future__ import annotations

import os
import re
import signal
import sys
from pathlib import Path

import pytest

from django_pgjobs.worker.preload.client import TemplateClient
from django_pgjobs.worker.process_changes import temporary_changes
from tests.acceptance.hosts import Project
from tests.acceptance.jobs import gated_apart, hold_interpreter
from tests.acceptance.workers import is_gone
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.slow

FALLBACK = "--preload is not in effect"

with_and_without_supervisor = pytest.mark.parametrize(
    "options", [[], ["--processes=2"]], ids=["alone", "supervised"]
)


def template_of(worker):
    return int(re.search(r"template_pid=(\d+)", worker.output())[1])


def is_reaped(pid):
    return not Path(f"/proc/{pid}").exists()


@with_and_without_supervisor
def test_the_project_is_loaded_once_and_each_child_runs_the_hooks(shop, options):
    code = """
        hooks = []
        on_process_start(lambda: hooks.append(os.getpid()))
        def observe():
            return [LOADED_IN, os.getppid(), hooks == [os.getpid()]]
    """
    worker = shop.start(code, *options)

    assert shop.observe(3) == [[worker.pid, template_of(worker), True]] * 3


@pytest.mark.exhaustive
def test_the_frames_that_forked_a_child_do_not_delay_its_timeouts(shop):
    """A timeout waits for a second while any frame is entering a ``with``."""
    shop.start("""
        import sys, time
        from django_pgjobs.worker.run.stopping.interrupts import may_raise_in
        def observe():
            return may_raise_in(sys._getframe(), time.monotonic() + 600)
    """)

    assert shop.observe() == [True]


def test_supervised_workers_have_their_own_identities(shop):
    shop.start("", "--processes=2")

    query = "SELECT count(DISTINCT pid) = 2 AND count(*) = 2 FROM job_workers"
    assert wait_until(lambda: shop.processes.value(query), "both have registered")


@pytest.mark.exhaustive
def test_no_zombie_or_descriptor_stays(shop):
    worker = shop.start()
    template = template_of(worker)
    descriptors = Path(f"/proc/{template}/fd")
    # One more is for the idle child.
    most = len(list(descriptors.iterdir())) + 1

    pids = [result["pid"] for result in shop.run(5)]

    wait_until(lambda: all(map(is_reaped, pids)), "the children are reaped")
    wait_until(lambda: len(list(descriptors.iterdir())) <= most, "their pipes are closed")
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0
    assert is_gone(template)
    assert FALLBACK not in worker.output()


def test_nothing_outlives_a_killed_worker_even_with_the_gil_held(shop):
    worker = shop.start()
    job = hold_interpreter.enqueue(gate=str(shop.folder / "gate"))
    child = shop.processes.wait_for_start(job.id)

    worker.kill()

    assert wait_until(lambda: is_gone(child) and is_gone(template_of(worker)), "both are gone")


def test_neither_does_the_program_of_a_handler(shop):
    worker = shop.start("""
        import subprocess
        def observe():
            program = subprocess.Popen(["sleep", "120"])
            print(f"program={program.pid}.")
            program.wait()
    """)
    shop.processes.value("SELECT pgjobs_enqueue('shop_jobs.work', '{}')")
    found = wait_until(lambda: re.search(r"program=(\d+)\.", worker.output()), "it has started")

    worker.kill()

    assert wait_until(lambda: is_gone(int(found[1])), "it is gone", patience=20)


def test_the_template_ignores_a_signal_to_every_process(shop):
    worker = shop.start()

    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        os.kill(template_of(worker), number)

    assert shop.run()[0]["is_forked"]


@with_and_without_supervisor
def test_a_job_survives_the_template_and_later_ones_get_interpreters(shop, options):
    worker = shop.start("", *options)
    gate = shop.folder / "gate"
    job = gated_apart.enqueue(gate=str(gate))
    shop.processes.wait_for_start(job.id)

    os.kill(template_of(worker), signal.SIGKILL)
    wait_until(lambda: FALLBACK in worker.output(), "the worker warns")
    gate.touch()

    assert not shop.run()[0]["is_forked"]
    assert shop.processes.status_of(job.id) == "completed"
    assert len(shop.processes.events("start")) == 1
    assert is_reaped(template_of(worker))
    assert "worker exited" not in worker.output()


@pytest.mark.exhaustive
def test_a_worker_that_dies_after_the_template_is_replaced(shop):
    supervisor = shop.start("", "--processes=1")
    pid = wait_until(lambda: shop.processes.value("SELECT pid FROM job_workers"), "it is listed")

    os.kill(template_of(supervisor), signal.SIGKILL)
    os.kill(pid, signal.SIGKILL)

    wait_until(lambda: supervisor.output().count("worker started") == 2, "it is replaced")
    assert not shop.run()[0]["is_forked"]


@pytest.mark.exhaustive
def test_a_template_that_hangs_is_killed_and_costs_no_attempt(shop):
    worker = shop.start()

    os.kill(template_of(worker), signal.SIGSTOP)

    assert not shop.run()[0]["is_forked"]
    assert is_gone(template_of(worker))


@pytest.mark.exhaustive
def test_a_child_does_not_return_to_the_caller_of_the_command(shop, conninfo, connection):
    project = Project(shop.folder, conninfo)
    project.write(
        "burst.py",
        "import django.core.management\n"
        "django.setup()\n"
        "try:\n"
        "    django.core.management.call_command('pgjobs_worker', '--preload', '--until-empty')\n"
        "finally:\n"
        "    print('cleaned up')\n",
    )
    connection.execute("SELECT pgjobs_enqueue('accounts.jobs.in_child', '{}')")

    output, exit_code = project.run("burst.py")

    assert (exit_code, output.count("ran:"), output.count("cleaned up")) == (0, 1, 1)
    assert FALLBACK not in output


@pytest.mark.exhaustive
def test_an_interpreter_that_a_forked_worker_starts_runs_manage_py(shop, conninfo, connection):
    project = Project(shop.folder, conninfo)

    with project.start("manage.py staging pgjobs_worker --preload --processes=1") as supervisor:
        template = next(line for line in supervisor.stdout if "template_pid=" in line)
        next(line for line in supervisor.stdout if "worker started" in line)
        os.kill(int(template.rpartition("=")[2]), signal.SIGKILL)
        next(line for line in supervisor.stdout if FALLBACK in line)
        connection.execute("SELECT pgjobs_enqueue('accounts.jobs.in_child', '{}')")

        assert next(line for line in supervisor.stdout if "ran:" in line) == "ran: plain staging\n"


def test_other_systems_get_a_warning_and_interpreters(monkeypatch, caplog):
    client = TemplateClient()
    monkeypatch.setattr(sys, "platform", "darwin")

    with temporary_changes(), client.running():
        child = client.fork("os:getpid", (), label="test", is_worker=False)

    assert child is None
    assert "Linux" in caplog.text


@pytest.mark.exhaustive
def test_monkey_patches_get_a_warning_and_interpreters(shop, conninfo, connection):
    pytest.importorskip("gevent")
    project = Project(shop.folder, conninfo)
    manage = (shop.folder / "manage.py").read_text()
    project.write("green.py", f"from gevent import monkey; monkey.patch_all()\n{manage}")
    connection.execute("SELECT pgjobs_enqueue('accounts.jobs.in_child', '{}')")

    lines = project.read_until("green.py pgjobs_worker --preload", "^ran:")

    assert lines[-1] == "ran: plain None"
    assert any(FALLBACK in line and "gevent" in line for line in lines)
