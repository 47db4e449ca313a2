"""What a worker does only on a free-threaded build of Python."""

from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from threading import Event, Thread

import pytest

from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.worker.pools.gil_watch import GilMonitor
from django_pgjobs.worker.run.stacks import is_inside
from django_pgjobs.worker.run.stopping.deadlines import Deadline
from tests.fixtures.workers import PATIENCE, ROOT, wait_until
from tests.worker.in_process import MOMENT, wait_for_all, worker
from tests.worker.watches import watch

__all__ = ["watch", "worker"]

free_threaded = pytest.mark.skipif(
    not sysconfig.get_config_var("Py_GIL_DISABLED"), reason="needs free-threaded Python"
)

SHARED = {}


@free_threaded
def test_the_package_and_its_tests_leave_the_gil_off():
    assert sys.flags.gil or not sys._is_gil_enabled()


@pytest.mark.skipif(sys.version_info < (3, 14), reason="needs Thread(context=...)")
def test_a_handlers_thread_gets_its_variables_only_on_request(declare, worker):
    tenant, seen = ContextVar("tenant", default=None), []

    @declare(name="tests.starts_threads")
    def starts_threads():
        tenant.set(7)
        for options in ({}, {"context": None}, {"context": copy_context()}):
            thread = Thread(target=lambda: seen.append(tenant.get()), **options)
            thread.start()
            thread.join()

    starts_threads.enqueue()
    with worker():
        wait_for_all()

    assert seen == [None, None, 7]


@free_threaded
@pytest.mark.exhaustive
def test_a_shared_executor_can_run_programs_after_its_first_job_has_timed_out(declare, worker):
    @declare(name="tests.first", timeout=MOMENT, max_attempts=1)
    def first():
        SHARED["executor"].submit(int).result()
        while True:
            Event().wait(0.02)

    with ThreadPoolExecutor(1) as SHARED["executor"]:
        first.enqueue()
        with worker():
            wait_for_all()
            ran = SHARED["executor"].submit(subprocess.call, ["true"])

    assert ran.result() == 0


class Finalized:
    def __del__(self):
        pass


def test_a_handler_does_not_go_on_after_its_program_is_killed(watch):
    """Without the GIL, it wakes up in the finalizers of what other threads have dropped."""
    objects, exit_codes = [Finalized(), Finalized()], []

    @contextmanager
    def killing_the_program(thread_id):
        wait_until(lambda: is_inside(thread_id, program._try_wait.__code__), "the handler waits")
        objects.clear()
        yield
        program.kill()

    with (
        subprocess.Popen(["sleep", "600"]) as program,
        pytest.raises(JobTimeout),
        Deadline(watch, 0.1, around=killing_the_program),
    ):
        exit_codes.append(program.wait())

    assert exit_codes == []


# In a process of its own, because nothing turns the GIL off again.
IMPORTS_LATE = """
import django, importlib.util, _testmultiphase
django.setup()
from django_pgjobs.worker.pools.gil_watch import GilMonitor
watch = GilMonitor()
for _ in range(20):
    watch.check({})
print("importing", flush=True)
spec = importlib.util.spec_from_file_location(NAME, _testmultiphase.__file__)
importlib.util.module_from_spec(spec)
for _ in range(20):
    watch.check({})
"""

#: One of Python's test modules, which doesn't declare that it can run without the GIL.
NEEDS_GIL = "_testmultiphase_null_slots"


@free_threaded
@pytest.mark.parametrize(
    ("variables", "names"),
    [
        pytest.param({}, [NEEDS_GIL], marks=pytest.mark.slow),
        pytest.param({"PYTHONWARNINGS": "ignore"}, ["unknown"], marks=pytest.mark.exhaustive),
        pytest.param({"PYTHON_GIL": "1"}, [], marks=pytest.mark.exhaustive),
    ],
)
def test_an_import_that_turns_the_gil_on_is_reported_once(variables, names):
    pytest.importorskip("_testmultiphase")
    output = subprocess.check_output(
        [sys.executable, "-c", f"NAME = {NEEDS_GIL!r}{IMPORTS_LATE}"],
        cwd=ROOT,
        env={**os.environ, "DJANGO_SETTINGS_MODULE": "tests.settings", **variables},
        stderr=subprocess.STDOUT,
        text=True,
        timeout=PATIENCE,
    )

    before, _, after = output.partition("importing")
    assert "GIL" not in before
    assert [line.split("module=")[1] for line in after.splitlines() if "module=" in line] == names


@free_threaded
def test_the_gil_that_python_holds_during_an_import_is_not_reported(monkeypatch, caplog):
    watch = GilMonitor()
    for is_enabled in [True, True, False] * 10:
        monkeypatch.setattr(sys, "_is_gil_enabled", is_enabled.__bool__)
        watch.check({})

    assert caplog.records == []


def test_a_build_whose_gil_has_never_changed_is_not_reported(caplog):
    watch = GilMonitor()
    for _ in range(20):
        watch.check({})

    assert caplog.records == []
