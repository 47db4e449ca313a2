"""Hung jobs in a real worker: their stack and log, force stop, and the default timeout."""

from __future__ import annotations

import json
import signal

import pytest
from django.contrib.auth.models import Group

from django_pgjobs import operations
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import CompletedJob, JobAttempt
from tests.fixtures.workers import PATIENCE, state_of, wait_until

from . import hung_jobs as jobs

pytestmark = [pytest.mark.exhaustive, pytest.mark.usefixtures("start_mode")]

SECRET = "DE89-3704-0044"


@pytest.fixture
def start_worker(processes):
    def start_worker(*options, **durations):
        settings = {"JOB_MODULES": [jobs.__name__], "PROCESS_CONCURRENCY": 3}
        processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(settings)
        # Nothing may happen merely because a lease or a grace period is over.
        long = {"LEASE_DURATION": 600, "TIMEOUT_GRACE": 600}
        return processes.worker(*options, durations=long | durations)

    return start_worker


def in_flight(processes):
    return processes.value("SELECT running FROM job_workers")


def sessions_with_locks(processes):
    return processes.value(
        "SELECT count(*) FROM pg_locks WHERE relation = 'auth_group'::regclass "
        "AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
    )


@pytest.mark.slow
def test_a_hung_job_shows_its_stack_and_is_stopped_in_every_pool(processes, start_worker):
    hung = {one.enqueue(secret=SECRET).id: one.definition for one in jobs.WAITING}
    worker = start_worker()
    pids = {job_id: processes.wait_for_start(job_id) for job_id in hung}

    for job_id, definition in hung.items():
        # On a busy machine, a child process can miss a request.
        def inspect(job_id=job_id, definition=definition):
            found = operations.inspect_job(job_id, timeout=PATIENCE)
            has_log = definition.name == "hung.gil" or f"job {job_id}" in (found.log or "")
            return has_log and f"in {definition.function.__name__}\n" in found.stack and found

        assert SECRET not in wait_until(inspect, f"the stack of {definition.name}").stack
        assert operations.force_stop(job_id)
        assert processes.status_of(job_id) == "cancelled"
        assert definition.function.__name__ in JobAttempt.objects.get(job_id=job_id).traceback

    wait_until(lambda: in_flight(processes) == 0, "the slots are free")
    for child in set(pids.values()) - {worker.pid}:
        wait_until(lambda child=child: not state_of(child), "the process is killed")
    wait_until(lambda: worker.output().count("job cancelled:") == len(hung), "each is reported")
    assert "job failed" not in worker.output()


@pytest.mark.slow
def test_a_force_stop_ends_queries_and_transactions(processes, start_worker):
    ids = [one.enqueue().id for one in [*jobs.LOCKING, jobs.lock_own_row, jobs.poll]]
    start_worker()
    for job_id in ids:
        processes.wait_for_start(job_id)
    sleeping = "SELECT count(*) FROM pg_stat_activity WHERE query = %s AND datname = %s"
    names = jobs.SLOW_QUERY, processes.connection.info.dbname
    wait_until(lambda: processes.value(sleeping, *names) == 3, "the queries run")

    assert all(operations.force_stop(job_id) for job_id in ids)

    wait_until(lambda: not sessions_with_locks(processes), "the locks are released")
    wait_until(lambda: processes.events("end"), "the loop is interrupted")
    assert not Group.objects.exists()


def test_the_other_jobs_of_a_chunk_run_again_in_the_freed_slot(processes, start_worker):
    first, second, third = (jobs.in_chunk.enqueue().id for _ in range(3))
    start_worker("--concurrency", "1")
    processes.wait_for_start(first)

    assert operations.force_stop(second)

    processes.wait_for_status(first, "completed")
    processes.wait_for_status(third, "completed")
    assert processes.status_of(second) == "cancelled"


def test_an_unresponsive_worker_is_not_needed(processes, start_worker):
    hung = jobs.transfer.enqueue(account=1, hangs=True)
    frozen = start_worker()
    processes.wait_for_start(hung.id)
    behind = [
        jobs.transfer.enqueue(account=1, hangs=False),
        jobs.transfer.enqueue(account=2, hangs=False),
    ]
    dependent = jobs.transfer.using(after=hung).enqueue(account=3, hangs=False)
    for job in behind:
        processes.wait_for_status(job.id, "blocked")
    processes.maintenance()
    start_worker()
    frozen.send(signal.SIGSTOP)
    wait_until(lambda: state_of(frozen.pid) == "T", "it is suspended")

    with pytest.raises(OperationError, match=str(frozen.pid)):
        operations.inspect_job(hung, timeout=0.2)
    assert operations.force_stop(hung)
    frozen.send(signal.SIGCONT)

    for job in behind:
        processes.wait_for_status(job.id, "completed")
    processes.wait_for_status(dependent.id, "cancelled")
    wait_until(lambda: f"force stopped: id={hung.id} " in frozen.output(), "the worker notices")


def test_a_worker_with_too_many_abandoned_threads_exits(processes, start_worker):
    hung = jobs.WAITING[0].enqueue()
    worker = start_worker("--concurrency", "1", TIMEOUT_GRACE=0.1)
    processes.wait_for_start(hung.id)

    operations.force_stop(hung)

    assert worker.wait() == 3


def test_the_default_timeout_applies_in_every_pool(processes, start_worker):
    slow = [one.enqueue().id for one in jobs.TIMING_OUT]
    unlimited = [one.enqueue().id for one in jobs.UNLIMITED]

    start_worker(DEFAULT_TIMEOUT=0.5, TIMEOUT_GRACE=1)

    processes.wait_until_empty()
    assert dict(JobAttempt.objects.filter(outcome="timeout").values_list("job_id", "attempt")) == (
        dict.fromkeys(slow, 1)
    )
    assert [CompletedJob.objects.get(pk=pk).result for pk in unlimited] == [False, False]


def test_a_stopping_worker_names_the_jobs_it_waits_for(processes, start_worker):
    hung = jobs.WAITING[0].enqueue()
    worker = start_worker(SHUTDOWN_TIMEOUT=600)
    processes.wait_for_start(hung.id)

    worker.send(signal.SIGTERM)

    wait_until(lambda: f"hung.thread #{hung.id}" in worker.output(), "the job is named")
    operations.force_stop(hung)
    assert worker.wait() == 0
