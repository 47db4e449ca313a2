"""Autoscaling, in a simulation of queue, workers and the autoscaler of Kubernetes."""

from __future__ import annotations

from collections import deque
from datetime import timedelta
from itertools import pairwise
from math import ceil, inf
from random import Random

import pytest

from django_pgjobs.monitoring.scaling import read_wanted_slots, wanted_slots
from django_pgjobs.operations import actions
from django_pgjobs.states import Outcome
from django_pgjobs.store.monitoring.queues import QueueState
from django_pgjobs.store.monitoring.statistics import QueueHistory, Statistic
from tests import factories

TARGET = timedelta(minutes=5)

#: Jobs that a worker runs at a time, and seconds from the wish for one until it works.
CONCURRENCY, START = 10, 45

#: What Kubernetes does by default: seconds between two looks, a difference that it ignores, and
#: seconds for which it keeps the most workers that it has wanted.
SYNC, TOLERANCE, STABLE = 15, 0.1, 300


class Site:
    """A queue and its workers, second by second.

    Args:
        seconds: that each job takes.
        usual: that jobs have taken until now.
    """

    def __init__(self, *, seconds: int, usual: float | None = None) -> None:
        self.seconds, self.usual = seconds, usual or seconds
        self.random = Random(1)
        self.now = 0
        self.pending: deque[int] = deque()
        self.ends: deque[int] = deque()
        self.workers: list[int] = [0]
        self.changes = [1]
        self.longest_wait = 0
        self.started, self.noted = [0] * 60, [0] * 60
        self.wishes: deque[tuple[int, int]] = deque()

    def run(self, seconds: int, per_second: float) -> None:
        """Enqueue jobs at this average rate per second."""
        for _ in range(seconds):
            self.now += 1
            self.arrive(sum(self.random.random() < per_second / 100 for _ in range(100)))
            self.work()
            if self.now % 60 == 0:
                self.started = [*self.started[1:], 0]
                self.noted = [*self.noted[1:], len(self.pending)]
            if self.now % SYNC == 0:
                self.scale()

    def arrive(self, jobs: int) -> None:
        """Enqueue this many jobs now."""
        self.pending.extend([self.now] * jobs)

    def work(self) -> None:
        """Finish some jobs and start others."""
        while self.ends and self.ends[0] <= self.now:
            self.ends.popleft()
        slots = CONCURRENCY * sum(ready <= self.now for ready in self.workers)
        while self.pending and len(self.ends) < slots:
            self.longest_wait = max(self.longest_wait, self.now - self.pending.popleft())
            self.ends.append(self.now + self.seconds)
            self.started[-1] += 1

    def wanted(self) -> int:
        """Return what the autoscaler is told."""
        age = timedelta(seconds=self.now - self.pending[0]) if self.pending else None
        queue = QueueState(
            "default",
            pending=min(len(self.pending), 10_000),
            running=len(self.ends),
            oldest_pending_age=age,
            target=TARGET,
        )
        noted = [None if jobs > 10_000 else jobs for jobs in self.noted]
        nothing = [0] * 60
        history = QueueHistory("default", nothing, nothing, nothing, self.started, noted)
        times = Statistic(Outcome.COMPLETED, "default", "", inf, 100, int(self.usual * 10**8))
        return wanted_slots([queue], [history], [times])["default"]

    def scale(self) -> None:
        """Start and stop workers as the autoscaler of Kubernetes does."""
        wish, count = max(1, ceil(self.wanted() / CONCURRENCY)), len(self.workers)
        if abs(self.wanted() / CONCURRENCY / count - 1) <= TOLERANCE:
            wish = count
        self.wishes.append((self.now, wish))
        while self.wishes[0][0] <= self.now - STABLE:
            self.wishes.popleft()
        # Scale up immediately, but down only if no recent recommendation was higher.
        wish = max(wish, min(count, max(wish for _, wish in self.wishes)))
        if wish != count:
            self.workers = [*self.workers, *[self.now + START] * (wish - count)][:wish]
            self.changes.append(wish)

    @property
    def turns(self) -> int:
        """How often scaling has changed direction."""
        steps = [after - before for before, after in pairwise(self.changes)]
        return sum(one * two < 0 for one, two in pairwise(steps))


@pytest.mark.slow
@pytest.mark.parametrize("per_second", [0.5, 5, 30])
def test_an_even_load_gets_the_workers_that_it_needs_and_keeps_them(per_second):
    site = Site(seconds=4)
    site.run(1800, per_second)
    site.changes = site.changes[-1:]

    site.run(4 * 3600, per_second)

    assert site.turns <= 2
    assert len(site.workers) * CONCURRENCY <= 2 * 4 * per_second + 2 * CONCURRENCY
    assert site.longest_wait < TARGET.total_seconds()


@pytest.mark.parametrize("jobs", [600, 6_000, 60_000])
def test_a_burst_is_cleared_within_the_target_and_workers_scale_down(jobs):
    site = Site(seconds=2)
    site.run(1800, 1)
    before = len(site.workers)

    site.arrive(jobs)
    site.run(3600, 1)

    assert site.longest_wait < TARGET.total_seconds()
    assert len(site.workers) == before
    assert site.turns <= 2


@pytest.mark.slow
def test_a_daily_cycle_scales_up_and_down_once():
    site = Site(seconds=3)
    for per_second in [1, 2, 5, 10, 20, 30, 30, 20, 10, 5, 2, 1]:
        site.run(1800, per_second)

    assert site.turns <= 3
    assert site.longest_wait < TARGET.total_seconds()


@pytest.mark.slow
def test_jobs_that_take_three_times_as_long_as_usual_do_not_starve():
    site = Site(seconds=6, usual=2)

    site.run(2 * 3600, 10)

    assert site.longest_wait < TARGET.total_seconds()


@pytest.mark.slow
@pytest.mark.django_db
def test_workers_are_scaled_for_the_queues_that_they_serve():
    """All of these have waited for longer than planned, so a tenth of the target is left."""
    due_at = factories.server_now() - TARGET
    for queue, jobs in {"mail": 60, "exports": 90, "paused": 30}.items():
        factories.pending_jobs(jobs, queue_name=queue, scheduled_at=due_at)
    actions.pause(None, "paused")

    assert read_wanted_slots("mail") == 2
    assert read_wanted_slots("mail", "paused", "none") == 2
    assert read_wanted_slots() == 5
