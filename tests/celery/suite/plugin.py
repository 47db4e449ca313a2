"""A pytest plugin that runs one part of the tests, with their own worker or ``pgjobs_worker``."""

from __future__ import annotations

import inspect
import json
import os
import re
import subprocess
import sys
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from types import ModuleType

import django
import pytest
from celery.app.control import Inspect
from celery.contrib.testing import worker
from celery.contrib.testing.tasks import ping
from celery.result import _set_task_join_will_block
from django.core.management import call_command

FOLDER = Path(os.environ["SUITE_FOLDER"])
REPLACES_WORKER = os.environ["SUITE_WORKER"] == "pgjobs_worker"
IN_THREAD = os.environ["SUITE_POOL"] == "threads"

#: Tests with these names in their code observe the worker from inside its process.
INSIDE = re.compile(r"task_received|_SignalRecorder|worker_state|caplog")

#: These tests name a broker of their own, so they would never reach the transport.
OTHER_BROKER = re.compile(r"test_run_worker|test_django_fixup")

#: These tests sleep for minutes, so each gets a part of its own.
LONG = re.compile(r"(en|dis)abling_flag_allow_error_cb")


def pytest_configure(config):
    django.setup()
    import_module("tests.celery.suite.app")
    call_command("migrate", verbosity=0)
    if REPLACES_WORKER:
        worker.start_worker = worker_in_thread if IN_THREAD else worker_in_process
    # Celery 5.5 imports this plugin, which is now part of pytest.
    sys.modules.setdefault("pytest_subtests", ModuleType("pytest_subtests"))
    # There is one worker: don't wait a second after each test for the replies of others.
    init = Inspect.__init__
    Inspect.__init__ = lambda self, *args, **kwargs: init(self, *args, **{"limit": 1, **kwargs})


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    part, parts = map(int, os.environ["SUITE_PART"].split("/"))
    ours = [one for one in items if not OTHER_BROKER.match(one.name)]
    if REPLACES_WORKER:
        ours = [
            one for one in ours if bool(INSIDE.search(inspect.getsource(one.obj))) == IN_THREAD
        ]
    long = [one for one in ours if LONG.search(one.name)]
    if parts > len(long):
        others, left = [one for one in ours if one not in long], parts - len(long)
        items[:] = [*([one] for one in long), *(others[n::left] for n in range(left))][part]
    else:
        items[:] = ours[part::parts]
    for item in items:
        # Without the worker's start, which would count for the first test.
        item.add_marker(pytest.mark.timeout(300, func_only=True), append=False)


def pytest_runtest_logreport(report):
    is_subtest = isinstance(report, pytest.SubtestReport)
    if report.failed or (not is_subtest and (report.when == "call" or report.skipped)):
        name = report.nodeid.rpartition("t/integration/")[2]
        outcome = "xfail" if hasattr(report, "wasxfail") else report.outcome
        with (FOLDER / "outcomes").open("a") as file:
            print(json.dumps([name, outcome, report.longreprtext]), file=file)


@pytest.fixture(autouse=True)
def _worker(celery_session_worker):
    """Some tests ask for no worker, and count on that of an earlier test."""


@contextmanager
def worker_in_process(app, **options):
    worker.setup_app_for_worker(app, worker.WORKER_LOGLEVEL, None)
    command = [sys.executable, "-m", "django", "pgjobs_worker", "--maintain", "--queues=celery"]
    with (FOLDER / "worker.log").open("w") as log:
        process = subprocess.Popen([*command, "--process-concurrency=1"], stdout=log, stderr=log)
    try:
        assert ping.delay().get(timeout=120) == "pong"
        yield process
    finally:
        process.terminate()
        process.wait()


@contextmanager
def worker_in_thread(app, **options):
    from django.core.signals import request_started

    from django_pgjobs.embedded import run_worker_here

    worker.setup_app_for_worker(app, worker.WORKER_LOGLEVEL, None)
    run_worker_here(queues={"celery": 1}, concurrency=1)
    request_started.send(None)
    assert ping.delay().get(timeout=120, disable_sync_subtasks=False) == "pong"
    _set_task_join_will_block(False)
    yield None
