"""Handlers that start child processes."""

from __future__ import annotations

import os
import signal

import pytest

from tests.acceptance.fork_jobs import (
    children_of_loop,
    children_of_process,
    children_of_thread,
    die_before_receiver,
    leave_child,
)
from tests.acceptance.workers import is_gone, result_of
from tests.fixtures.workers import wait_until

pytestmark = [pytest.mark.exhaustive, pytest.mark.usefixtures("start_mode")]


@pytest.mark.parametrize(
    "method",
    [
        "fork",
        pytest.param("spawn", marks=pytest.mark.exhaustive),
        pytest.param("forkserver", marks=pytest.mark.exhaustive),
    ],
)
def test_children_can_be_terminated_and_have_their_own_connections(processes, method):
    worker, jobs = processes.worker(), []

    # One by one: in multiprocessing, a thread that starts a child reaps those of other threads.
    for definition in (children_of_thread, children_of_process, children_of_loop):
        jobs.append(definition.enqueue(method))
        processes.wait_until_empty()

    ordinary = {
        "exit_codes": [-signal.SIGTERM, 0, -signal.SIGTERM],
        "shares_session": False,
        "keeps_session": True,
    }
    assert [result_of(processes, job.id) for job in jobs] == [ordinary] * 3
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0


def test_a_program_that_a_receiver_starts_after_a_crash_can_be_terminated(processes):
    die_before_receiver.enqueue()
    processes.worker()

    exit_code = wait_until(lambda: processes.value("SELECT name FROM auth_group"), "it ends")

    assert int(exit_code) == -signal.SIGTERM


def test_a_child_does_not_keep_the_sessions_of_a_killed_worker_open(processes, tmp_path):
    job = leave_child.enqueue(str(tmp_path / "gate"))
    now = processes.value("SELECT now()")
    worker = processes.worker()
    child = processes.wait_for_start(job.id)
    sessions = (
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() "
        "AND backend_type = 'client backend' AND backend_start > %s"
    )
    try:
        assert processes.value(sessions, now) > 1

        worker.kill()

        wait_until(lambda: not processes.value(sessions, now), "the sessions end")
        assert not is_gone(child)
    finally:
        os.kill(child, signal.SIGKILL)


def test_daemonic_children_end_when_their_job_is_requeued_at_shutdown(processes, tmp_path):
    job = leave_child.enqueue(str(tmp_path / "gate"))
    worker = processes.worker(durations={"SHUTDOWN_TIMEOUT": 0.2})
    child = processes.wait_for_start(job.id)

    worker.send(signal.SIGTERM)

    assert worker.wait() == 0
    wait_until(lambda: is_gone(child), "the child ends")
