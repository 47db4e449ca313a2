"""The sharing of slots between job names, simulated beside an ideal scheduler."""

from __future__ import annotations

from collections import Counter, deque
from heapq import heappop, heappush
from random import Random

import pytest

from django_pgjobs.store.claim.by_name import NextJob
from django_pgjobs.worker import capacity
from django_pgjobs.worker.claim.by_name import find_candidates, share_in_order, share_slots
from tests.tiers import sample

THREADS = 10

#: Seconds from a free slot to the start of the jobs that are claimed for it.
LATENCY = 0.002

#: The most that a name's average number of threads may differ from the ideal scheduler's.
DISTANCE = 1.5


def next_job(name, order=0, *, tenant=0, priority=0, weight=1.0, room=None):
    return NextJob("default", tenant, name, order, priority, weight, room)


class Pool:
    """Threads on a simulated clock. Every name has an endless backlog, the first the oldest."""

    def __init__(self, seconds, seed):
        self.seconds, self.random = seconds, Random(seed)
        self.now, self.ends = 0.0, []
        self.running, self.busy, self.finished = Counter(), Counter(), Counter()

    def start(self, name):
        took = self.seconds[name] * self.random.uniform(0.5, 1.5)
        heappush(self.ends, (self.now + took, name, took))
        self.running[name] += 1

    def advance(self, latest):
        """Go to the end of the next job and return it, unless ``latest`` comes first."""
        now = min(self.ends[0][0], latest) if self.ends else latest
        for name, jobs in self.running.items():
            self.busy[name] += jobs * (now - self.now)
        self.now = now
        if not self.ends or self.ends[0][0] > now:
            return None
        _, name, took = heappop(self.ends)
        self.running -= Counter([name])
        self.finished[name] += 1
        return name, took

    def threads_of(self, name):
        return self.busy[name] / self.now


def run_ideal(seconds, duration, seed=0):
    """Give each free thread to the name with the fewest running, then with the least time."""
    pool = Pool(seconds, seed)
    while pool.now < duration:
        while len(pool.ends) < THREADS:
            pool.start(min(seconds, key=lambda name: (pool.running[name], pool.busy[name])))
        pool.advance(duration)
    return pool


@pytest.fixture
def run_worker(monkeypatch):
    """Return a function that runs a worker, which claims, prefetches and learns the run times."""

    def run_worker(seconds, duration, seed=0, running=()):
        pool, load, waiting = Pool(seconds, seed), capacity.PoolLoad(THREADS), deque(running)
        monkeypatch.setattr(capacity, "monotonic", lambda: pool.now)
        candidates = [next_job(name, order) for order, name in enumerate(seconds)]
        load.add(running)
        claim_at = None
        while pool.now < duration:
            if claim_at == pool.now and load.room:
                for pick in share_slots(candidates, load, {}, load.room, pool.random):
                    load.add(pick.names * pick.jobs)
                    waiting += pick.names * pick.jobs
            while waiting and len(pool.ends) < THREADS:
                pool.start(waiting.popleft())
            if claim_at in {None, pool.now}:
                claim_at = pool.now + LATENCY if load.room else None
            if ended := pool.advance(min(claim_at or duration, duration)):
                load.run_time.note(ended[1])
                load.remove([ended])
        return pool

    return run_worker


@pytest.mark.parametrize("seed", [0, 1, 2, *sample(range(3, 12))])
def test_a_random_mix_stays_near_the_ideal_scheduler(run_worker, seed):
    random = Random(seed)
    # From 20 ms to 20 s.
    seconds = {f"job{n}": 0.02 * 1000 ** random.random() for n in range(random.randint(2, 14))}
    duration = min(400, 2000 * min(seconds.values()))

    worker, ideal = run_worker(seconds, duration, seed), run_ideal(seconds, duration, seed)

    assert max(abs(worker.threads_of(one) - ideal.threads_of(one)) for one in seconds) <= DISTANCE
    assert sum(map(worker.threads_of, seconds)) >= 0.95 * THREADS


@pytest.mark.parametrize("short", [0.001, 0.005, 0.1, 0.5])
def test_short_jobs_keep_half_the_threads_from_later_long_ones(run_worker, short):
    pool = run_worker({"receipt": short, "export": 1000}, duration=600 * short)

    assert pool.running["export"] == THREADS // 2
    assert pool.threads_of("receipt") >= 0.4 * THREADS


@pytest.mark.parametrize("names", [1, 3, THREADS])
def test_short_jobs_all_run_in_the_first_thread_that_comes_free(run_worker, names):
    long = [f"export{number % names}" for number in range(THREADS)]
    seconds = dict.fromkeys(long, 60) | {"reset": 0.05}
    first = Pool(seconds, 0)
    for name in long:
        first.start(name)
    one_ends, next_ends = sorted(at for at, _, _ in first.ends)[:2]
    assert next_ends - one_ends > 1.5

    pool = run_worker(seconds, duration=one_ends + 1.5, running=long)

    assert pool.finished["reset"] >= 20


@pytest.mark.parametrize("longest", [0.05, 5])
def test_none_of_200_names_starves(run_worker, longest):
    random = Random(1)
    seconds = {f"job{number}": random.uniform(0.02, longest) for number in range(200)}

    pool = run_worker(seconds, duration=80 * longest)

    assert min(pool.finished[name] for name in seconds) >= 2


def test_tenants_share_the_slots_by_weight_whatever_their_names():
    candidates = [next_job(name, tenant=1) for name in "abc"] + [
        next_job("d", tenant=2, weight=4.0)
    ]

    picks = share_slots(candidates, capacity.PoolLoad(THREADS), {}, THREADS, Random(1))

    assert {pick.names[0]: pick.jobs for pick in picks} == {"a": 1, "b": 1, "d": 8}


def test_a_tenants_share_counts_its_running_jobs_of_every_name():
    candidates = [next_job("a", tenant=1), next_job("a", tenant=2)]
    held = {(1, name): 1 for name in "abcde"}

    picks = share_slots(candidates, capacity.PoolLoad(THREADS), held, 5, Random(1))

    assert [(pick.tenant_id, pick.jobs) for pick in picks] == [(2, 5)]


def test_a_capped_tenant_gets_one_pick_with_its_share_of_the_cap():
    candidates = [next_job(name, room=4) for name in "ab"]

    (pick,) = share_slots(candidates, capacity.PoolLoad(THREADS), {}, THREADS, Random(1))

    assert (pick.names, pick.jobs) == (["a"], 2)


def test_a_priority_holds_back_only_its_own_tenants_jobs():
    urgent, behind = next_job("a", 1, priority=1), next_job("b", 2)
    of_another = next_job("b", 3, tenant=1)

    assert find_candidates([of_another, behind, urgent]) == [urgent, of_another]


def test_an_aged_job_lets_only_as_high_a_priority_compete_as_any_before_it():
    jobs = [
        next_job(f"job{order}", order, priority=priority)
        for order, priority in enumerate((-5, -1, -3, -1))
    ]

    assert find_candidates(jobs) == [jobs[0], jobs[1], jobs[3]]


def test_a_claim_in_order_goes_to_all_names_of_the_tenant_that_lacks_its_share():
    jobs = [next_job("a", tenant=1), next_job("b", tenant=2), next_job("c", tenant=2)]

    (pick,) = share_in_order(jobs, {(1, "a"): 20, (3, "a"): 1000}, 10, Random(1))

    assert (pick.tenant_id, pick.names, pick.jobs) == (2, ["b", "c"], 10)


def test_prefetched_jobs_count_toward_a_share_by_the_slots_that_they_keep_busy():
    load, candidates = (
        capacity.PoolLoad(THREADS),
        [next_job("a", tenant=1), next_job("a", tenant=2)],
    )
    load.times.note([("fast", 0.005)])

    picks = share_slots(candidates, load, {(1, "fast"): 16, (2, "slow"): 5}, 4, Random(1))

    assert [(pick.tenant_id, pick.jobs) for pick in picks] == [(1, 4)]
