"""One slot of the process pool: what it tells its child process, and when it replaces that."""

from __future__ import annotations

import itertools
import json
import select
import signal
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import timedelta
from time import monotonic
from types import SimpleNamespace

import pytest

from django_pgjobs.definitions.registry import Registry
from django_pgjobs.handler.context import (
    StopReason,
    mark_cancelled,
    reported_progress,
    tell_to_stop,
)
from django_pgjobs.states import SUSPECT_AFTER
from django_pgjobs.store.finish.finishing import EndedJob
from django_pgjobs.worker.pools import process as process_module
from django_pgjobs.worker.pools.messages import TimeLimits
from django_pgjobs.worker.pools.process_runner import ProcessRunner
from django_pgjobs.worker.watchdog import IS_FREE_THREADED
from tests.fixtures.workers import PATIENCE, state_of, wait_until
from tests.worker import child_jobs
from tests.worker.attempts import new_attempt
from tests.worker.in_process import heard
from tests.worker.process_pool import GRACE, OPTIONS
from tests.worker.watches import ManualWatch

__all__ = ["heard"]


NUMBERS = itertools.count(1)


def attempt_of(name, *, losses=0, **arguments):
    payload = json.dumps(arguments)
    return new_attempt(
        next(NUMBERS), pool="processes", job_name=name, payload=payload, losses=losses
    )


class Slot:
    """A runner, and the thread in which the pool would call it."""

    def __init__(self, thread):
        child_jobs.register(registry := Registry())
        self.watch = ManualWatch()
        self.runner = ProcessRunner(OPTIONS, registry, self.watch)
        self._thread = thread

    def prepare(self):
        return self._thread.submit(self.runner.prepare).result(PATIENCE)

    def run(self, attempt):
        return self._thread.submit(self._run, attempt).result(PATIENCE)

    def start(self, name, **arguments):
        """Return a new attempt, and the future of its outcome."""
        attempt = attempt_of(name, **arguments)
        return attempt, self._thread.submit(self._run, attempt)

    def hang(self, name="hang", **arguments):
        """Like ``start``, but wait until the handler has started."""
        attempt, outcome = self.start(name, **arguments)
        progress = wait_until(lambda: reported_progress(attempt.context), "the job is sent")
        wait_until(lambda: progress.latest == (0, 5, "Waiting"), "its progress arrives")
        return attempt, outcome

    def _run(self, attempt):
        self.runner.run(attempt)
        if attempt.report:
            attempt.report(EndedJob(attempt.job.id, "failed", None, attempt.outcome.outcome))
        self.runner.let_child_report()
        self.runner.recycle_if_needed(attempt)
        return attempt.outcome


@pytest.fixture(scope="module")
def shared_slot():
    with ThreadPoolExecutor(1) as thread:
        yield (slot := Slot(thread))
        slot.runner.close(within=0)


@pytest.fixture
def slot(shared_slot, monkeypatch):
    """Return an idle slot. Its process may be that of an earlier test, which saves a start."""
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "tests.worker.child_settings")
    yield shared_slot
    if shared_slot.runner.is_busy:
        shared_slot.runner._process.kill_group()


def test_a_job_has_its_middleware_and_log_and_sends_its_own_signals(slot, heard):
    success = slot.run(attempt := attempt_of("get_pid"))

    assert int(success.result) == slot.prepare().pid
    assert "The middleware has run." in success.log
    assert not attempt.unsent_signals
    assert attempt.end_leftovers
    assert not slot.runner.is_busy


def test_a_chunk_handler_gets_a_chunk_of_one(slot):
    assert slot.run(attempt_of("count_jobs")).result == "1"


def test_output_reaches_the_worker_before_the_outcome(slot):
    attempt, texts = attempt_of("write"), []
    attempt.context._sink = SimpleNamespace(
        add=lambda output, section, text: texts.append(text), flush=lambda: True
    )

    assert slot.run(attempt).result == "true"
    assert "".join(texts) == "firstlast"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_process_ignores_stop_signals(slot, number):
    assert slot.run(attempt_of("raise_signal", number=number)).outcome == "completed"


def test_a_job_does_not_inherit_an_alarm(slot):
    assert [slot.run(attempt_of("set_alarm")).result for _ in range(2)] == ["0", "0"]


@pytest.mark.parametrize(("code", "exit_code"), [(None, "0"), (7, "7"), ("Failed.", "1")])
def test_a_fork_exits_when_it_leaves_the_handler(slot, code, exit_code):
    assert slot.run(attempt_of("fork", code=code)).result == exit_code


def test_only_the_programs_that_other_jobs_cannot_use_are_killed(slot):
    assert json.loads(slot.run(attempt_of("leave_programs")).result) == [-signal.SIGKILL, 0]


def test_other_jobs_can_use_only_what_they_can_reach_from_a_module(slot):
    assert json.loads(slot.run(attempt_of("list_shared")).result) == [
        "consumer",
        "future",
        "thread",
    ]


def test_a_shared_task_is_neither_cancelled_nor_fenced(slot):
    assert json.loads(slot.run(attempt_of("leave_tasks")).result) == [True, False]


def test_progress_postpones_the_kill(slot, settings):
    # The child's default timeout is an hour.
    settings.PGJOBS = {"DEFAULT_TIMEOUT": 60}
    attempt, outcome = slot.hang("extended", obeys=True)
    (alarm,) = slot.runner._alarms

    wait_until(lambda: slot.watch._pending[alarm] > monotonic() + 1800, "the kill is postponed")

    mark_cancelled(attempt.context)
    slot.runner.interrupt(attempt)
    assert outcome.result(PATIENCE).outcome == "completed"


@pytest.mark.parametrize(("name", "may_retry"), [("extended", False), ("saved", True)])
def test_a_third_default_timeout_is_final_unless_the_killed_process_had_saved_progress(
    slot, name, may_retry
):
    attempt, outcome = slot.hang(name)
    attempt.context.attempt = 3
    attempt.context.max_attempts = 25
    attempt.context._meta = '{"outages": {"timeout": 2}}'
    wait_until(lambda: attempt.context._has_saved_progress == may_retry, "the child reports")

    slot.watch.ring(within=timedelta(hours=2))

    ending = outcome.result(PATIENCE)
    assert (ending.outcome, ending.may_retry) == ("timeout", may_retry)


def test_a_job_that_was_cancelled_or_withdrawn_does_not_start(slot):
    cancelled, withdrawn = attempt_of("get_pid"), attempt_of("get_pid")
    mark_cancelled(cancelled.context)
    withdrawn.is_withdrawn = True

    assert slot.run(cancelled).outcome == slot.run(withdrawn).outcome == "released"


def test_each_cancellation_reaches_its_own_job_and_no_later_one(slot):
    process = slot.prepare()
    for _ in range(2):
        attempt, outcome = slot.hang(obeys=True)
        slot.runner.interrupt(attempt_of("hang"))
        slot.watch.ring(within=2 * GRACE)
        mark_cancelled(attempt.context)
        slot.runner.interrupt(attempt)

        assert outcome.result(PATIENCE).outcome == "completed"
    assert process.is_alive


def test_a_running_job_can_be_inspected(slot):
    attempt, outcome = slot.hang(obeys=True)

    wait_until(lambda: slot.runner.inspect(attempt).log, "the process answers")

    assert "in hang" in slot.runner.inspect(attempt).stack
    assert slot.runner.inspect(attempt_of("hang")) is None
    assert reported_progress(attempt.context)._timeout == 3600
    mark_cancelled(attempt.context)
    slot.runner.interrupt(attempt)
    outcome.result(PATIENCE)


@pytest.mark.parametrize("name", ["compute", "compute_in_task"])
def test_a_busy_handler_gives_its_stack_without_a_dump_that_could_crash_it(
    slot, monkeypatch, name
):
    monkeypatch.setattr(process_module, "_SNAPSHOT_WITHIN", PATIENCE)
    attempt, outcome = slot.hang(name)

    assert f"in {name}\n" in slot.runner.inspect(attempt).stack
    slot.runner._process.request_dump_if_silent()
    assert "The middleware has run." in slot.runner.inspect(attempt).log
    slot.watch.ring(within=timedelta(hours=3))

    ending = outcome.result(PATIENCE)
    assert ending.outcome == "timeout"
    assert "SIGKILL" in ending.error_message
    assert f"in {name}\n" in ending.traceback


@pytest.mark.skipif(IS_FREE_THREADED, reason="needs the GIL")
@pytest.mark.parametrize("is_inspected", [False, True])
def test_a_handler_that_holds_the_gil_gives_its_stack_in_a_dump(slot, tmp_path, is_inspected):
    process = slot.prepare()
    attempt, outcome = slot.start("hold_the_gil", started=str(tmp_path / "started"))
    wait_until((tmp_path / "started").exists, "the handler starts")
    if is_inspected:
        wait_until(lambda: "in hold_the_gil" in slot.runner.inspect(attempt).stack, "it dumps")

    slot.watch.ring(within=timedelta(hours=3))
    # Ring only the first of the two alarms that follow: the dump, and then the kill.
    dump_alarm, _ = list(slot.watch._pending)[-2:]
    if is_inspected:
        # The process has had its time to answer, so a force stop doesn't wait again.
        assert slot.watch._pending[dump_alarm] <= monotonic()
    dump_alarm.expire()
    assert select.select([process._dump], [], [], PATIENCE)[0]
    # The dump is written in pieces.
    wait_until(lambda: state_of(process.pid) == "S", "the dump is complete")
    slot.watch.ring(within=timedelta(hours=3))

    ending = outcome.result(PATIENCE)
    assert ending.outcome == "timeout"
    assert "in hold_the_gil\n" in ending.traceback


def test_a_process_answers_for_a_job_that_has_just_ended_and_runs_the_next(slot):
    process = slot.prepare()
    process._request_snapshot()
    assert process._jobs.poll(PATIENCE)

    assert slot.run(attempt_of("get_pid")).result == str(process.pid)
    assert process._has_answered.is_set()


def test_a_shutdown_tells_the_handler_and_then_requeues_its_job(slot, monkeypatch):
    # This is restored afterward, so that the runner serves the next test.
    monkeypatch.setattr(slot.runner, "_is_stopped", False)
    attempt, outcome = slot.hang()
    slot.runner.notify_stopping()
    wait_until(lambda: reported_progress(attempt.context).latest[0], "the handler notices")

    slot.runner.stop()

    ending = outcome.result(PATIENCE)
    assert (ending.outcome, ending.has_started, ending.error_class) == ("released", True, None)


def test_a_handler_is_killed_after_its_timeout_and_the_grace_period(slot):
    process = slot.prepare()
    _, outcome = slot.hang()
    slot.watch.ring(within=timedelta(hours=2) + GRACE / 2)
    assert process.killed is None

    slot.watch.ring(within=timedelta(hours=2) + GRACE * 1.5)

    assert outcome.result(PATIENCE).outcome == "timeout"
    assert "in hang\n" in outcome.result().traceback


def test_a_cancelled_handler_is_killed_after_the_grace_period(slot):
    process = slot.prepare()
    attempt, outcome = slot.hang()
    # Not even a step protects a job that has lost its lease.
    process.shielded_at = monotonic()
    tell_to_stop(attempt.context, StopReason.LEASE_LOST)
    slot.runner.interrupt(attempt)
    slot.watch.ring(within=GRACE / 2)
    assert process.killed is None

    slot.watch.ring(within=GRACE * 1.5)

    assert outcome.result(PATIENCE).outcome == "released"


def test_a_cancellation_waits_for_a_step_but_a_hard_time_limit_does_not(slot):
    process = slot.prepare()
    attempt, outcome = slot.hang("shielded")
    slot.runner._handle_message(attempt, TimeLimits(soft=None, hard=3600))
    mark_cancelled(attempt.context)
    slot.runner.interrupt(attempt)
    wait_until(lambda: process.shielded_at, "the process reports the step")

    slot.watch.ring(within=GRACE * 1.5)
    assert process.killed is None
    slot.watch.ring(within=timedelta(hours=1))

    assert outcome.result(PATIENCE).outcome == "timeout"


def test_suspects_share_a_new_process_and_only_its_first_job_can_be_a_poison_pill(slot):
    before = slot.run(attempt_of("get_pid")).result
    assert slot.run(attempt_of("get_pid", losses=SUSPECT_AFTER)).result != before

    crashes = [
        slot.run(attempt_of("raise_signal", losses=SUSPECT_AFTER, number=signal.SIGKILL))
        for _ in range(2)
    ]

    assert [(one.outcome, one.may_retry) for one in crashes] == [("lost", True), ("lost", False)]
    assert "SIGKILL" in crashes[0].error_message


def test_a_scheduled_command_has_a_process_to_itself(slot):
    pids = {slot.run(attempt_of(name)).result for name in ("get_pid", "command", "get_pid")}

    assert len(pids) == 3


def test_a_process_is_due_for_replacement_when_it_reaches_a_limit(slot, monkeypatch):
    process = slot.prepare()
    jobs = process.jobs_run + 1
    slot.run(attempt := attempt_of("get_pid"))

    def is_due(**limits):
        monkeypatch.setattr(slot.runner, "_options", replace(OPTIONS, **limits))
        return slot.runner._needs_recycling(attempt)

    assert is_due(max_jobs=jobs)
    assert is_due(max_memory=1 << 20)
    assert is_due(max_memory=process.memory)
    assert not is_due(max_jobs=jobs + 1, max_memory=1 << 40)


def test_a_process_is_replaced_after_a_memory_error(slot, caplog):
    process = slot.prepare()

    assert slot.run(attempt_of("exhaust")).outcome == "failed"
    # The child logs it, because only that has the traceback.
    assert "job failed" not in caplog.text
    assert not process.is_alive


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_process_is_replaced_to_end_the_threads_of_an_interrupted_job(slot, is_cancelled):
    process = slot.prepare()

    slot.run(attempt_of("leave_thread", is_cancelled=is_cancelled))

    assert process.is_alive is not is_cancelled
