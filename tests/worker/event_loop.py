"""An async pool without a worker."""

from __future__ import annotations

import threading
from datetime import timedelta
from queue import SimpleQueue

import pytest

from django_pgjobs import JobContext
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.pools import ASYNC
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.store.claim.claiming import ClaimedJob
from django_pgjobs.worker.attempts import Attempt
from django_pgjobs.worker.pools.loop import LoopPool
from django_pgjobs.worker.run.execution import AsyncExecution

#: A time limit, in seconds, that no test reaches.
PATIENCE = 60.0


class Loop:
    """A loop pool that records the outcomes of its attempts."""

    def __init__(self, size=100, *, threads=2, grace=PATIENCE, patience=PATIENCE, **options):
        self.registry = Registry()
        self.stopping = threading.Event()
        self.overdue = SimpleQueue()
        self.stuck = SimpleQueue()
        self.has_stuck_threads = threading.Event()
        self._outcomes = SimpleQueue()
        execution = AsyncExecution(registry=self.registry)
        self.pool = LoopPool(
            size,
            execution.run,
            threads=threads,
            grace=timedelta(seconds=grace),
            longest_block=timedelta(seconds=patience),
            on_overdue=self.overdue.put,
            on_stuck=self.stuck.put,
            on_stuck_threads=self.has_stuck_threads.set,
            **options,
        )
        self.pool.start()

    def attempt(self, function, number=1, **options):
        """Return an attempt of a handler."""
        name = function.__qualname__
        if name not in self.registry:
            self.registry.add(JobDefinition(name=name, function=function, **options))
        context = JobContext(id=number, name=name, _stopping=self.stopping)
        return Attempt(claimed(number, name), context, ASYNC, self._record)

    def submit(self, function, count=1, **options):
        """Run attempts of a handler; return them."""
        attempts = [self.attempt(function, number, **options) for number in range(1, count + 1)]
        self.pool.submit(attempts)
        return attempts

    def run(self, function, count=1, **options):
        """Return the outcomes of attempts of a handler, by number."""
        self.submit(function, count, **options)
        return self.outcomes(count)

    def outcomes(self, count):
        """Return the next outcomes, by the number of their attempts."""
        pairs = [self._outcomes.get(timeout=PATIENCE) for _ in range(count)]
        return [outcome for _, outcome in sorted(pairs, key=lambda pair: pair[0].job.id)]

    def _record(self, attempt, outcome):
        self._outcomes.put((attempt, outcome))


def claimed(number, name):
    return ClaimedJob(
        id=number,
        job_name=name,
        tenant_id=0,
        queue_name="default",
        priority=0,
        claim_order=0,
        fence_token=number + 100,
        attempt=1,
        max_attempts=3,
        claims=1,
        payload="{}",
        payload_version=1,
        meta=None,
    )


@pytest.fixture
def make_loop():
    made = []

    def make_loop(*args, **options):
        made.append(Loop(*args, **options))
        return made[-1]

    yield make_loop
    for loop in made:
        loop.pool.begin_drain()
        loop.stopping.set()
        loop.pool.stop()
        loop.pool._thread.join(PATIENCE)
        assert not loop.pool.is_busy
