"""The process pool, without a worker around it."""

from __future__ import annotations

import os
import signal
from functools import partial
from queue import SimpleQueue

import pytest

from django_pgjobs.handler.context import mark_cancelled
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import Success
from tests.acceptance.jobs import gated_apart, grow, leave_alarm, outlive_alarm
from tests.fixtures.workers import run_without_threads, wait_until
from tests.ledger import read_ledger
from tests.worker.process_pool import attempt_of, make_pool

pytestmark = pytest.mark.slow

PATIENCE = 60


@pytest.fixture
def outcomes():
    """Return the queue of what has been finished."""
    return SimpleQueue()


@pytest.fixture
def pool(outcomes, monkeypatch, tmp_path):
    """Return a pool of one process."""
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "tests.acceptance.settings")
    monkeypatch.setenv("PGJOBS_TEST_LEDGER", str(tmp_path / "ledger"))
    pool = make_pool(lambda attempt, outcome: outcomes.put((attempt, outcome)))
    pool.start()
    yield pool
    pool.begin_drain()
    pool.stop()
    pool.watch.stop()


def pid_of(pool, outcomes, **options):
    """Run a job; return the process id that it has seen."""
    pool.submit([attempt_of(grow, '{"size":1}', **options)])
    _, outcome = outcomes.get(timeout=PATIENCE)
    assert isinstance(outcome, Success)
    return int(outcome.result)


def test_one_process_runs_one_job_after_the_other(pool, outcomes):
    assert pid_of(pool, outcomes) == pid_of(pool, outcomes, number=2)


def test_suspects_get_a_fresh_process_and_share_it_while_they_succeed(pool, outcomes):
    before = pid_of(pool, outcomes)

    first, second = (pid_of(pool, outcomes, number=number, losses=2) for number in (2, 3))

    assert before != first == second


def test_only_the_first_job_of_a_process_can_prove_to_be_a_poison_pill(pool, outcomes, tmp_path):
    pid_of(pool, outcomes, losses=2)
    errors = []

    for number in (2, 3):
        payload = f'{{"gate":"{tmp_path / "gate"}"}}'
        pool.submit([attempt_of(gated_apart, payload, number=number, losses=2)])
        os.kill(wait_until(partial(pid_in_ledger, tmp_path, number), "it runs"), signal.SIGKILL)
        errors.append(outcomes.get(timeout=PATIENCE)[1].error_class.rpartition(".")[2])

    assert errors == ["ProcessDied", "PoisonPill"]


def pid_in_ledger(folder, job_id):
    events = read_ledger(folder / "ledger").events
    return next((event.pid for event in events if event.job_id == job_id), None)


def test_a_process_that_has_died_while_idle_costs_no_attempt(pool, outcomes):
    before = pid_of(pool, outcomes)

    os.kill(before, signal.SIGKILL)
    os.waitid(os.P_PID, before, os.WEXITED | os.WNOWAIT)

    assert pid_of(pool, outcomes, number=2) != before


def test_a_drain_returns_the_unstarted_attempts(pool, outcomes, tmp_path):
    gate = tmp_path / "gate"
    payload = f'{{"gate":"{gate}"}}'
    running, waiting = (attempt_of(gated_apart, payload, number=number) for number in (1, 2))
    pool.submit([running, waiting])

    # The first one may not have started either.
    taken = pool.begin_drain()
    gate.touch()
    pool.stop()

    ended = [outcomes.get(timeout=PATIENCE)[0] for _ in range(2 - len(taken))]
    assert {*taken, *ended} == {running, waiting}
    assert waiting in taken
    assert not pool.is_busy


def test_stalled_attempts_can_be_removed(pool, outcomes, tmp_path):
    gate = tmp_path / "gate"
    payload = f'{{"gate":"{gate}"}}'
    attempts = [attempt_of(gated_apart, payload, number=number) for number in (1, 2, 3)]
    pool.submit(attempts[:1])
    # A process is being started for it.
    assert pool.remove_stalled(0) == []
    wait_until(lambda: pool.is_busy, "it begins")

    pool.submit(attempts[1:])

    assert pool.remove_stalled(PATIENCE) == []
    assert pool.remove_stalled(0) == attempts[1:]
    assert pool.remove_stalled(0) == []
    gate.touch()
    assert outcomes.get(timeout=PATIENCE)[0] is attempts[0]


def test_a_job_that_was_cancelled_while_it_waited_does_not_start(pool, outcomes):
    attempt = attempt_of(grow, '{"size":1}')
    mark_cancelled(attempt.context)

    pool.submit([attempt])

    _, outcome = outcomes.get(timeout=PATIENCE)
    assert outcome.outcome is Outcome.RELEASED


def test_a_thread_that_fails_to_start_does_not_keep_the_pool_from_stopping():
    run_without_threads("pool")


def test_an_alarm_that_a_handler_leaves_behind_does_not_go_off_in_the_next_job(pool, outcomes):
    pool.submit([attempt_of(leave_alarm, "{}"), attempt_of(outlive_alarm, "{}", number=2)])

    ends = [outcomes.get(timeout=PATIENCE)[1] for _ in range(2)]

    assert [type(end) for end in ends] == [Success, Success]
