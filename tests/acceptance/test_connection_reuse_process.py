"""Real workers reuse their handlers' sessions while they are busy."""

from __future__ import annotations

import json
import signal

import pytest

from django_pgjobs import enqueue_many
from tests.acceptance.reuse_jobs import (
    session_of_fork,
    session_of_loop,
    session_of_process,
    session_of_thread,
)
from tests.acceptance.workers import result_of
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive

OPEN = (
    "SELECT count(*) FROM pg_stat_activity WHERE pid = ANY (%s) AND datname = current_database()"
)


@pytest.mark.slow
def test_each_pool_reuses_sessions_and_closes_them_when_idle(processes):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(
        {"ASYNC_CONCURRENCY": 1, "ASYNC_THREADS": 1}
    )
    pools = [
        enqueue_many(definition.prepare() for _ in range(20))
        for definition in (session_of_thread, session_of_process, session_of_loop)
    ]
    worker = processes.worker("--concurrency", "1", "--process-concurrency", "1")

    processes.wait_until_empty()

    for jobs in pools:
        sessions = {int(result_of(processes, job.id)) for job in jobs}
        assert len(sessions) < len(jobs)
        wait_until(lambda pids=sessions: not processes.value(OPEN, list(pids)), "they are closed")
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0


def test_a_forked_child_does_not_take_an_idle_session(processes):
    order = [session_of_thread, session_of_thread, session_of_fork, session_of_thread]
    jobs = enqueue_many(definition.prepare() for definition in order)
    processes.worker("--concurrency", "1")

    processes.wait_until_empty()

    _, before, child, after = (int(result_of(processes, job.id)) for job in jobs)
    assert child not in {before, after}
