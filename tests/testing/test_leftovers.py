"""Which programs a timeout kills."""

from __future__ import annotations

import multiprocessing
import os
import signal
import subprocess
import threading
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress

import pytest
from django.utils.functional import SimpleLazyObject

from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.handler.timeouts import uninterruptible
from django_pgjobs.testing import run_jobs
from tests.fixtures.workers import PATIENCE, state_of, wait_until
from tests.tiers import sample

pytestmark = [
    pytest.mark.django_db,
    pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning"),
]

FORK = multiprocessing.get_context("fork")

kept = []
per_thread = threading.local()
#: Not the programs themselves, which would share them.
pids = []


class Program(subprocess.Popen):
    def __del__(self):
        """Don't warn, because handlers drop it on purpose."""


def start(**options):
    program = Program(["sleep", "123.456"], **options)
    pids.append(program.pid)
    return program


@pytest.fixture
def time_out(declare):
    """Return a function that runs a job which calls a function, and then times out."""

    def time_out(function):
        def handler():
            _held = function()
            raise JobTimeout

        declare(timeout=PATIENCE)(handler).enqueue()
        assert [run.outcome for run in run_jobs(raise_errors=False)] == ["timeout"]

    yield time_out
    while pids:
        with suppress(ProcessLookupError):
            os.kill(pids.pop(), signal.SIGKILL)
    kept.clear()
    vars(per_thread).clear()


def survived():
    """End the program with another signal, which loses against an earlier SIGKILL."""
    os.kill(pid := pids.pop(), signal.SIGTERM)
    return os.WTERMSIG(os.waitpid(pid, 0)[1]) == signal.SIGTERM


def drop_program():
    start()


def start_process():
    (child := FORK.Process(target=signal.pause, daemon=True)).start()
    pids.append(child.pid)
    return child


def start_executor():
    executor = ProcessPoolExecutor(1, FORK)
    pids.append(executor.submit(os.getpid).result())
    return executor


@pytest.mark.parametrize("function", sample([start, drop_program, start_process, start_executor]))
def test_only_the_attempts_own_program_is_killed_and_logged(time_out, function, caplog):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        time_out(function)

    assert other.returncode == 0
    wait_until(lambda: state_of(pids[0]) in "Z", "it is killed")
    wait_until(lambda: f"'{pids[0]}" in caplog.text, "it is logged")
    assert "123.456" not in caplog.text


@pytest.mark.parametrize(
    "function",
    sample(
        [
            pytest.param(lambda: kept.append(start()), id="module"),
            pytest.param(lambda: setattr(per_thread, "program", start()), id="thread local"),
            pytest.param(
                lambda: threading.Thread(target=hold, args=[start()]).start(), id="thread"
            ),
        ]
    ),
)
def test_a_program_that_other_jobs_can_reach_keeps_running(time_out, function):
    time_out(function)

    assert survived()


@pytest.mark.exhaustive
def test_a_program_whose_pipe_is_shared_keeps_running(time_out):
    time_out(lambda: kept.append(start(stdin=subprocess.PIPE).stdin))

    with kept[0]:
        assert survived()


def hold(program):
    wait_until(lambda: not pids, "the test ends")


class Starting:
    def __init__(self, get_result):
        self.get_result = get_result

    def __call__(self, context):
        self.program = start()
        return self.get_result(context)


@pytest.mark.exhaustive
def test_the_program_of_a_middleware_keeps_running(time_out, settings):
    settings.PGJOBS = {"MIDDLEWARE": [f"{__name__}.Starting"]}

    time_out(lambda: None)

    assert survived()


@pytest.mark.exhaustive
def test_an_executor_that_starts_its_process_in_the_job_keeps_working(time_out):
    with ProcessPoolExecutor(1, FORK) as executor:
        kept.append(executor)

        time_out(lambda: executor.submit(int).result())

        assert executor.submit(pow, 2, 3).result() == 8


@pytest.mark.exhaustive
def test_the_search_evaluates_no_lazy_object(time_out):
    evaluated = []
    kept.append(SimpleLazyObject(lambda: evaluated.append(True)))

    time_out(start)

    assert not evaluated


def test_a_program_whose_exit_the_handler_waits_for_is_killed(declare, time_out):
    @uninterruptible
    def register():
        kept.append(start())

    def handler():
        try:
            register()
        finally:
            kept[0].wait()

    declare(timeout=0.5)(handler).enqueue()
    run_jobs(raise_errors=False)

    assert not state_of(pids[0]).strip("Z")
