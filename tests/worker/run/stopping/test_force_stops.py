"""What races with a force stop."""

from __future__ import annotations

import subprocess
from contextvars import copy_context
from threading import Event

import pytest

from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.handler.context import set_running_job
from django_pgjobs.worker.attempts import Attempt, build_context
from django_pgjobs.worker.pools.factory import ForceStops
from django_pgjobs.worker.pools.threads import ThreadPool
from django_pgjobs.worker.run.stopping.halts import Halted
from django_pgjobs.worker.run.stopping.programs import track_programs
from tests.app.jobs import noop
from tests.fixtures.workers import state_of, wait_until
from tests.store import calls


@pytest.fixture
def attempt(connection):
    noop.enqueue()
    (job,) = calls.claim_jobs(connection).jobs
    return Attempt(job, build_context(job, "worker-a", Event()), "threads")


def test_a_stop_that_arrives_during_another_does_nothing(attempt):
    endings, stopped = [], []

    def finish(one, ending):
        endings.append(ending)
        if len(endings) == 1:
            stops.stop(attempt)

    attempt.record = finish
    stops = ForceStops({"threads": ThreadPool(1, print)}, stopped.append)

    stops.stop(attempt)

    assert (len(endings), stopped) == (1, [attempt])


@pytest.mark.parametrize("kind", [JobTimeout, Halted])
def test_an_interrupted_wait_for_a_program_leaves_no_orphan(attempt, kind):
    track_programs()

    def handler():
        set_running_job(attempt.context)
        command = ["sh", "-c", "sleep 100 & echo $!; wait"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as program:
            child = int(program.stdout.readline())
            # As in subprocess.run().
            try:
                raise kind
            except kind:
                program.kill()
        return child

    child = copy_context().run(handler)

    wait_until(lambda: state_of(child) in "Z", "the program's child is killed")
