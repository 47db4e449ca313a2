"""Trials of noisy neighbors: one customer, queue, host or item costs only itself."""

from __future__ import annotations

from dataclasses import replace
from statistics import mean

from tests.fairness import checks
from tests.fairness.checks import Figure
from tests.fairness.workload import Job, Kind, Rule, Workload, about


def other_pools(random, play):
    """A tenant gets its share of the threads while its async jobs, or one chunk, are running."""
    kind, count, calls = random.choice(
        [(Kind(pool="async"), 20, 20), (Kind(options={"chunk": 100}), 100, 1)]
    )
    jobs = [Job("long", 600, tenant=1) for _ in range(count)]
    jobs += [
        Job("work", about(random, 0.15), 1 + number % 2, after=calls) for number in range(400)
    ]
    record = play(
        Workload({"long": kind, "work": Kind()}, jobs, 200, slots=random.choice([6, 10]))
    )
    yield from checks.limits_hold(record)
    yield Figure("the tenant's share", record.shares("tenant")[1], least=0.3)


def _reports(random, seconds):
    return [Job("report", about(random, seconds), tenant) for tenant in range(1, 2001)]


def crowd(random, play):
    """A job without a tenant doesn't wait for the reports of 2,000 tenants."""
    workers, slots = random.choice([(1, 3), (1, 10), (2, 5)])
    name = random.choice(["reset", "report"])
    resets = [Job(name, 0.02, after=after) for after in range(20, 140, 23)]
    jobs = _reports(random, 0.02 * workers * slots + 0.05) + resets
    record = play(Workload({"report": Kind(), "reset": Kind()}, jobs, 170, workers, slots))
    yield from checks.limits_hold(record)
    yield Figure("longest wait, in starts", max(map(record.wait_of, resets)), most=20)


def crowd_at_a_limit(random, play):
    """Nor does it at a limit that they share, where its share is rounded at random."""
    kind = Kind((random.choice([Rule("smtp", rate=40), Rule("smtp", concurrency=3)]),))
    resets = [Job("reset", 0.02, after=after) for after in range(100, 300, 20)]
    record = play(Workload({"report": kind, "reset": kind}, _reports(random, 0.05) + resets, 380))
    yield from checks.limits_hold(record)
    yield Figure("mean wait, in starts", mean(map(record.wait_of, resets)), most=60)


def site_backlog(random, play):
    """The site's own backlog of long jobs leaves most slots to the crowd."""
    jobs = _reports(random, 0.1) + [Job("report", 600, priority=9, after=20) for _ in range(50)]
    record = play(Workload({"report": Kind()}, jobs, 250))
    yield from checks.limits_hold(record)
    yield Figure("the site's slots", record.busy_slots(lambda job: job.tenant == 0), most=4.5)


def queue_weights(random, play):
    """Short jobs do at least as well in a heavier queue as in the queue of the long ones."""
    slots = random.choice([3, 10])
    jobs = [Job("export", about(random, 2)) for _ in range(200)]
    jobs += [Job("receipt", 0.05) for _ in range(2000)]
    bulk = Kind(options={"queue": "bulk"})
    flags = ("--queues", "critical=5,bulk=1")
    shared = Workload(
        {"export": bulk, "receipt": bulk}, jobs, 70 * slots, slots=slots, flags=flags
    )
    apart = replace(shared, kinds={"export": bulk, "receipt": Kind(options={"queue": "critical"})})
    record, control = play(apart), play(shared)
    used, before = (one.busy_slots(lambda job: job.kind == "receipt") for one in (record, control))
    # Three slots may divide alike in both cases.
    yield Figure("slots against one queue", used / before, least=1 if slots > 3 else 0.9)
    yield Figure("slots of the long jobs", record.busy_slots() - used, least=0.7)


TRIALS = [other_pools, crowd, crowd_at_a_limit, site_backlog, queue_weights]
