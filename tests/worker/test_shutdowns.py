"""What a shutdown does to a job isn't counted against it, but its own failures are."""

from __future__ import annotations

import asyncio
import subprocess
import threading
from datetime import timedelta

import pytest

from django_pgjobs import Cancel
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import ProcessDied
from django_pgjobs.handler.context import StopReason, tell_to_stop
from django_pgjobs.maintenance.reaper import Reaper
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt, JobWorker
from django_pgjobs.store.finish.finishing import end_attempts
from django_pgjobs.store.maintenance.upkeep import delete_lost_workers
from django_pgjobs.worker.attempts import Phase
from django_pgjobs.worker.run.outcomes.failures import process_died
from tests import factories
from tests.monitoring.backlogs import health_of
from tests.store import calls
from tests.worker.finishing import claim
from tests.worker.running import call_handler


class LateSignal(threading.Event):
    """Reaches the worker only while something waits for it."""

    def wait(self, timeout=None):
        self.set()
        return True


class NoSignal(threading.Event):
    def wait(self, timeout=None):
        return False


def convert(script="kill $$"):
    subprocess.run(["sh", "-c", script], check=True)


async def aconvert():
    await asyncio.to_thread(convert)


def convert_in_step(context, tries):
    try:
        context.step("convert", convert, max_attempts=tries)
    except subprocess.CalledProcessError:
        raise Cancel("The handler has seen the error.") from None


def terminate_own_program():
    with subprocess.Popen(["sleep", "600"]) as program:
        program.terminate()
    raise ValueError


def claim_again(connection):
    ActiveJob.objects.update(status="pending")
    return claim(connection)


class TestSignals:
    @pytest.fixture
    def run(self, connection):
        def run(event=LateSignal, *, is_draining=False, call=call_handler):
            attempt = claim_again(connection)
            stopping = attempt.context._stopping = event()
            if is_draining:
                stopping.is_set = lambda: attempt.has_begun
            ending = call(attempt)
            end_attempts(connection, [ending], worker_id=factories.WORKER, **calls.BACKOFF)
            return ending.outcome

        return run

    @pytest.mark.parametrize("handler", [convert, aconvert])
    @pytest.mark.parametrize("discard_on", [(), subprocess.CalledProcessError])
    def test_a_signaled_program_costs_nothing(self, declare, run, handler, discard_on):
        declare(discard_on=discard_on)(handler).enqueue()

        assert [run(), run()] == ["released"] * 2
        assert ActiveJob.objects.get().attempt == 0

    @pytest.mark.parametrize(
        ("script", "outcome"),
        [
            ("exit 143", "released"),
            ("exit 255", "released"),
            ("exit 1", "failed"),
            pytest.param("kill -9 $$", "failed", marks=pytest.mark.exhaustive),
        ],
    )
    def test_the_exit_code_decides_during_a_drain(self, declare, run, script, outcome):
        declare(convert).enqueue(script=script)

        assert run(is_draining=True) == outcome

    @pytest.mark.parametrize(("tries", "retries"), [(None, 10), (2, 10), (1, 0)])
    def test_a_step_is_retried_before_its_handler_sees_it(self, declare, run, tries, retries):
        declare(discard_on=subprocess.CalledProcessError)(convert_in_step).enqueue(tries=tries)

        assert [run() for _ in range(retries + 1)] == ["snoozed"] * retries + ["cancelled"]

    def test_the_handlers_own_signal_is_no_excuse(self, declare, run):
        declare(terminate_own_program).enqueue()

        assert run(is_draining=True) == "failed"

    def test_a_signal_without_a_shutdown_counts(self, declare, run):
        declare(convert).enqueue()

        assert run(NoSignal) == "failed"

    def test_a_once_only_job_is_dead_with_its_error(self, declare, run):
        declare(max_attempts=1)(convert).enqueue()

        assert run(is_draining=True) == "failed"
        assert CompletedJob.objects.get().status == "dead"

    @pytest.mark.parametrize(("max_attempts", "is_cancelled"), [(1, False), (2, True)])
    def test_a_job_that_cannot_run_again_waits_for_no_signal(
        self, declare, run, max_attempts, is_cancelled
    ):
        @declare(max_attempts=max_attempts)
        def export(context):
            if is_cancelled:
                tell_to_stop(context, StopReason.CANCELLED)
            convert()

        export.enqueue()
        signal = LateSignal()

        assert run(lambda: signal) != "released"
        assert not signal.is_set()

    def test_a_job_that_always_causes_a_shutdown_dies(self, declare, run):
        declare(max_attempts=2)(convert).enqueue()

        assert [run() for _ in range(12)] == ["released"] * 10 + ["failed"] * 2

    @pytest.mark.parametrize(("code", "outcome"), [(-1, "released"), (-11, "lost")])
    def test_a_suspects_child_process(self, declare, run, code, outcome):
        def die(attempt):
            attempt.definition = registry.get(attempt.job.job_name)
            attempt.advance(Phase.RUNNING)
            return process_died(attempt, ProcessDied("", exit_code=code), "", is_first=True)

        declare(convert).enqueue()
        ActiveJob.objects.update(losses=2)

        assert run(call=die) == outcome


class TestKilledWorkers:
    @pytest.fixture
    def kill(self, connection):
        factories.JobWorkerFactory(
            worker_id=factories.WORKER, hostname="a", pid=1, is_stopping=True
        )

        def kill(work=lambda attempt: None, **options):
            # Each worker is new, and has lost nothing before.
            JobAttempt.objects.all().delete()
            work(claim_again(connection))
            ActiveJob.objects.update(lease_expires=factories.server_now())
            delete_lost_workers(connection, lost_after=timedelta(0))
            (reaped,) = calls.reap(connection, **options)
            return reaped.status

        return kill

    @pytest.mark.parametrize("has_shards", [False, True])
    @pytest.mark.parametrize("losses", [0, 2])
    def test_even_a_last_attempt_is_retried_at_once(self, kill, losses, has_shards):
        factories.pending_job(attempt=19, claims=19, max_attempts=20, losses=losses)
        due = ActiveJob.objects.get().scheduled_at

        kill(has_shards=has_shards)

        job = ActiveJob.objects.get()
        assert (job.attempt, job.losses) == (19, losses)
        lost_at = JobAttempt.objects.latest("claim").finished_at
        assert job.scheduled_at == (lost_at if losses else due)
        assert job.status == ("failed" if losses else "pending")

    def test_a_started_once_only_job_is_dead(self, kill):
        factories.pending_job(max_attempts=1)

        assert kill() == "dead"
        assert "SHUTDOWN_TIMEOUT" in CompletedJob.objects.get().error_message

    def test_a_job_that_always_gets_its_worker_stopped_dies(self, kill):
        factories.pending_job(max_attempts=2)

        assert [kill() for _ in range(12)] == ["pending"] * 11 + ["dead"]

    @pytest.mark.parametrize("has_steps", [False, True])
    def test_a_job_that_advances_has_no_limit(self, declare, kill, has_steps):
        def advance(context):
            if has_steps:
                for number in range(ActiveJob.objects.get().claims):
                    context.step(str(number), int)
            else:
                context.save_cursor((context.cursor or 0) + 1)

        declare(advance).enqueue()

        for _ in range(12):
            kill(call_handler)

        assert ActiveJob.objects.values_list("attempt", "losses").get() == (0, 0)

    def test_health_names_the_setting_after_the_worker_is_gone(self, connection, kill):
        factories.pending_job()
        kill()
        delete_lost_workers(connection, lost_after=timedelta(0))

        assert not JobWorker.objects.exists()
        assert any("SHUTDOWN_TIMEOUT" in one.detail for one in health_of(connection).problems)


@pytest.mark.parametrize(("silence", "is_excused"), [(5, False), (31, True)])
def test_a_job_that_stalls_during_a_drain_is_not_excused(connection, silence, is_excused):
    second, now = timedelta(seconds=1), factories.server_now()
    factories.JobWorkerFactory(worker_id=factories.WORKER, hostname="a", pid=1, is_stopping=True)
    connection.execute("UPDATE job_workers SET heartbeat_at = %s", [now - silence * second])
    factories.running_job(lease_expired_by=second)

    Reaper(lease=30 * second, interval=second, **calls.BACKOFF)._reap(connection, now, 9)

    assert ActiveJob.objects.get().attempt == (0 if is_excused else 1)
    assert ("killed while stopping" in JobAttempt.objects.get().error_message) == is_excused


def test_the_jobs_of_a_worker_killed_while_stopping_are_grouped_by_name(connection):
    second, now = timedelta(seconds=1), factories.server_now()
    factories.JobWorkerFactory(worker_id=factories.WORKER, hostname="a", pid=1, is_stopping=True)
    connection.execute("UPDATE job_workers SET heartbeat_at = %s", [now - 60 * second])
    for name in ("mail", "mail", "export"):
        factories.running_job(job_name=name, lease_expires=now - second)

    Reaper(lease=30 * second, interval=second, **calls.BACKOFF)._reap(connection, now, 9)

    attempts = JobAttempt.objects.filter(error_message__contains="killed while stopping")
    assert len({one.fingerprint for one in attempts}) == 2
