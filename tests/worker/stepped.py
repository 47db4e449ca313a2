"""A worker without threads, whose steps and clock the test advances."""

from __future__ import annotations

from collections import Counter
from contextlib import ExitStack
from dataclasses import replace
from random import Random

import pytest

from django_pgjobs import Limit
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.store.finish import Success
from django_pgjobs.worker import capacity
from django_pgjobs.worker.claim import bypass, queue_order
from django_pgjobs.worker.worker import Worker, WorkerOptions


def noop(): ...


def options_of(*, fair=True, prefetch=False, **options):
    settings = replace(get_settings(), fair_names=fair, prefetch=prefetch)
    usual = {"queues": None, "is_strict": False, "concurrency": 4, "process_concurrency": 1}
    return WorkerOptions(async_concurrency=1, settings=settings, **usual | options)


class SteppedWorker(Worker):
    """Four threads and one process. The test runs the claimer and the clock, and ends the jobs."""

    def __init__(self, *, has_processes=False, spare=False, **options):
        registry = Registry()
        jobs = {"backfill": {}, "mail": {}, "limited": {"limits": (Limit("one", at_a_time=1),)}}
        if has_processes:
            jobs["resize"] = {"pool": "processes"}
        for name, declared in jobs.items():
            registry.add(JobDefinition(name=name, function=noop, **declared))
        options = options_of(is_concurrency_default=spare, **options)
        super().__init__(options, registry, random=Random(1))
        (self.feed,) = self._feeds
        self.now = 1000.0
        self.started, self.express = [], []

    def _submit(self, attempts):
        self.started += [attempt.job for attempt in attempts]
        self.express += [attempt.job.id for attempt in attempts if attempt.is_express]

    def times_out(self, condition, *, timeout):
        if condition():
            return False
        self.now += timeout
        return True

    def claim(self, steps=4):
        """Return the names of the jobs that start."""
        before = len(self.started)
        for _ in range(steps):
            self.feed.claimer.take_step()
        return [job.job_name for job in self.started[before:]]

    def finish(self, name=None, seconds=None, pause=1):
        """End the oldest attempt, and return the names of the jobs that start then."""
        attempt = next(a for a in self.feed.in_flight.all() if name in {None, a.job.job_name})
        attempt.seconds = seconds
        self.feed.finisher.submit(attempt, Success(*attempt.key, None))
        self.feed.finisher.take_step()
        self.now += pause
        return self.claim(2)

    def learn(self, **seconds):
        """Make the worker know the run times of some names, and prefetch for the fastest."""
        load = self._capacity.loads["threads"]
        load.times.note(seconds.items())
        load.run_time.seconds = min(seconds.values())

    def count(self, field="job_name"):
        return Counter(getattr(attempt.job, field) for attempt in self.feed.in_flight.all())


@pytest.fixture
def new_worker(connection, monkeypatch):
    """Return a function that makes a worker, and lets it claim what it can."""
    with ExitStack() as stack:

        def new_worker(**options):
            worker = SteppedWorker(**options)
            feed = worker.feed
            monkeypatch.setattr(feed.in_flight, "wait_for", lambda holds, timeout: holds())
            monkeypatch.setattr(feed.in_flight, "times_out", worker.times_out)
            for module in (bypass, capacity, queue_order):
                monkeypatch.setattr(module, "monotonic", lambda: worker.now)
            stack.callback(feed.claimer._session.close)
            stack.callback(feed.finisher._session.close)
            worker.claim()
            return worker

        yield new_worker
