"""Hooks that run once in each process that runs handlers."""

from __future__ import annotations

import asyncio
import threading

import pytest

from django_pgjobs import get_jobs, on_process_start
from django_pgjobs.definitions.process_hooks import hooks
from django_pgjobs.exceptions import InvalidHandler
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.process_hooks import prepare_process
from django_pgjobs.worker.worker import ExitReason, Worker
from tests.acceptance.workers import add_hook
from tests.app.jobs import Broken, noop
from tests.worker.options import worker_options
from tests.worker.turns import registry_of


@pytest.fixture(autouse=True)
def _forget_hooks():
    yield
    hooks.clear()


@pytest.mark.django_db
def test_run_jobs_calls_each_hook_until_it_has_succeeded():
    calls, job = [], noop.enqueue()
    on_process_start(lambda: calls.append("first"))

    @on_process_start
    def second():
        calls.append("second")
        if len(calls) == 2:
            raise Broken

    with pytest.raises(Broken):
        run_jobs()
    assert job.status == "pending"
    run_jobs()
    run_jobs()

    assert calls == ["first", "second", "second"]


def test_a_slow_hook_is_given_up_on_and_never_runs_twice():
    calls, is_loaded = [], threading.Event()
    on_process_start(lambda: calls.append(is_loaded.wait()))

    assert not prepare_process(timeout=0)
    assert not prepare_process(is_stopped=lambda: True)
    is_loaded.set()

    assert prepare_process()
    assert calls == [True]


@pytest.mark.parametrize("hook", [lambda sender: None, asyncio.Event().wait, "a.path"])
def test_a_hook_must_be_a_plain_function_without_arguments(hook):
    with pytest.raises(InvalidHandler):
        on_process_start(hook)


@pytest.mark.exhaustive
# The third call is that of the first child.
@pytest.mark.parametrize("failing", ["1", pytest.param("1 3", marks=pytest.mark.exhaustive)])
def test_workers_and_children_run_jobs_only_after_their_hooks(processes, failing):
    add_hook(processes, failing_calls=failing, PROCESS_MAX_JOBS=2)
    names = ("in_thread", "in_process", "manage.shell", "in_process")
    ids = [processes.value("SELECT pgjobs_enqueue(%s, max_attempts => 1)", one) for one in names]

    broken = processes.start("pgjobs_worker")
    assert broken.wait() == 4
    assert "no model" in broken.output()
    worker = processes.worker("--process-concurrency", "1")
    processes.wait_until_empty()

    in_thread, first, command, second = get_jobs(ids).values()
    assert in_thread.result == [worker.pid]
    assert len(first.result) == len(second.result) == 1
    assert command.read_output().text == "42\n"
    assert "EOF" in command.error


@pytest.mark.parametrize("error", [Broken, SystemExit])
def test_a_worker_fails_to_start_until_its_hooks_succeed(caplog, error):
    errors = [error("no model")]

    @on_process_start
    def load():
        if errors:
            raise errors.pop()

    assert Worker(worker_options(), registry_of()).run() is ExitReason.FAILED
    assert "no model" in caplog.text
    assert prepare_process()
