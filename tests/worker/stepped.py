"""A worker without threads, whose steps and clock the test advances."""

from __future__ import annotations

import sys
from contextlib import ExitStack
from dataclasses import dataclass, replace
from random import Random
from unittest.mock import patch

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.store import execute
from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.worker.worker import Worker, WorkerOptions
from tests.factories import pending_job

#: The code that claims and finishes. Pools and deadlines keep the real time, for their threads.
ON_THE_CLOCK = tuple(
    f"django_pgjobs.worker.{name}"
    for name in ("attempts", "capacity", "claim", "declarations", "finish", "unblocker")
)


@dataclass
class Clock:
    now: float = 1000.0


def options_of(*, prefetch=False, **options):
    settings = replace(get_settings(), prefetch=prefetch)
    usual = {"queues": None, "is_strict": False, "concurrency": 4, "process_concurrency": 1}
    return WorkerOptions(async_concurrency=1, settings=settings, **usual | options)


class SteppedWorker(Worker):
    """It never sleeps and runs no handler: a job stays in flight until the test finishes it."""

    def __init__(self, options, registry, clock):
        super().__init__(options, registry, random=Random(1))
        (self.database_worker,) = self._database_workers
        self.database_worker.in_flight.wait_for = self._wait_for
        self.database_worker.in_flight.times_out = self._times_out
        self.clock = clock
        self.wake_at = clock.now
        #: The first attempt of each handler call.
        self.calls = []
        #: The timeout of each of the claimer's waits.
        self.waits = []

    def _submit(self, attempts):
        self.calls += attempts

    def _wait_for(self, condition, *, timeout):
        self.waits.append(timeout)
        self.wake_at = self.clock.now if condition() else self.clock.now + timeout
        return condition()

    def _times_out(self, condition, *, timeout):
        if condition():
            return False
        self.clock.now += timeout
        return True

    def claim(self, steps=1):
        """Return the first attempt of each handler call that the steps start."""
        before = len(self.calls)
        for _ in range(steps):
            self.database_worker.claimer.take_step()
        return self.calls[before:]

    def finish(self, attempt, outcome=None, *, seconds=1.0):
        attempt.seconds = seconds
        self.database_worker.finisher.submit(attempt, outcome or Success(*attempt.key, None))
        self.database_worker.finisher.take_step()

    def run_job(self):
        (attempt,) = self.claim()
        self.finish(attempt, seconds=None)

    def run(self, seconds=0.05):
        """Let time pass, with a step whenever the claimer wakes. Return the statements sent."""
        end = self.clock.now + seconds
        in_flight = self.database_worker.in_flight
        with patch.object(execute, "statement", wraps=execute.statement) as statement:
            while (wake_at := self.clock.now if in_flight._is_woken else self.wake_at) <= end:
                self.clock.now = max(self.clock.now, wake_at)
                in_flight._is_woken = False
                self.database_worker.claimer.take_step()
        self.clock.now = max(self.clock.now, end)
        return [call.args[0].partition("/")[2] for call in statement.call_args_list]

    def notify(self, queue="default", **fields):
        job = pending_job(queue_name=queue, **fields)
        self.database_worker.claimer.note_notified(queue)
        return job

    def has(self, job):
        return any(attempt.job.id == job.id for attempt in self.database_worker.in_flight.all())


@pytest.fixture
def stepped_worker(tables, monkeypatch):
    """Return a function that makes a worker. All workers of a test share one clock."""
    clock = Clock()
    for name, module in list(sys.modules.items()):
        if name.startswith(ON_THE_CLOCK) and hasattr(module, "monotonic"):
            monkeypatch.setattr(module, "monotonic", lambda: clock.now)
    with ExitStack() as stack:

        def stepped_worker(options, registry, worker_class=SteppedWorker):
            worker = worker_class(options, registry, clock)
            for service in (
                worker.database_worker.claimer,
                worker.database_worker.finisher,
                worker.database_worker.heartbeat,
            ):
                stack.callback(service._session.close)
            return worker

        yield stepped_worker
