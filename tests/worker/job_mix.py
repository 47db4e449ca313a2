"""The stepped worker with several kinds of job, for tests of which kind starts next."""

from __future__ import annotations

from collections import Counter

import pytest

from django_pgjobs import Limit
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from tests.worker.stepped import SteppedWorker, options_of


def noop(): ...


def mixed_registry(*, has_processes=False):
    registry = Registry()
    jobs = {"backfill": {}, "mail": {}, "limited": {"limits": (Limit("one", concurrency=1),)}}
    if has_processes:
        jobs["resize"] = {"pool": "processes"}
    for name, declared in jobs.items():
        registry.add(JobDefinition(name=name, function=noop, **declared))
    return registry


class WorkerByName(SteppedWorker):
    """Takes and returns the names of jobs in place of attempts."""

    @property
    def started(self):
        return [attempt.job for attempt in self.calls]

    @property
    def express(self):
        return [attempt.job.id for attempt in self.calls if attempt.is_express]

    def claim(self, steps=4):
        """Return the names of the jobs that start."""
        return [attempt.job.job_name for attempt in super().claim(steps)]

    def finish(self, name=None, seconds=None, pause=1):
        """End the oldest attempt, and return the names of the jobs that start then."""
        attempt = next(
            a for a in self.database_worker.in_flight.all() if name in {None, a.job.job_name}
        )
        super().finish(attempt, seconds=seconds)
        self.clock.now += pause
        return self.claim(2)

    def learn(self, **seconds):
        """Make the worker know the run times of some names, and prefetch for the fastest."""
        load = self._capacity.loads["threads"]
        load.times.note(seconds.items())
        load.run_time.seconds = min(seconds.values())

    def count(self, field="job_name"):
        return Counter(
            getattr(attempt.job, field) for attempt in self.database_worker.in_flight.all()
        )


@pytest.fixture
def new_worker(stepped_worker):
    """Return a function that makes a worker with four threads, and lets it claim what it can."""

    def new_worker(*, has_processes=False, spare=False, **options):
        options = options_of(is_concurrency_default=spare, **options)
        worker = stepped_worker(options, mixed_registry(has_processes=has_processes), WorkerByName)
        worker.claim()
        return worker

    return new_worker
