"""Trials of noisy neighbors: one customer, queue, host or item costs only itself."""

from __future__ import annotations

from collections import Counter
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


def hanging_hosts(random, play):
    """Once the breakers of 20 hosts that hang have opened, 20 healthy ones get the threads."""
    slots, hang = random.choice([(3, 0.2), (10, 0.6)])
    # The defaults, scaled as if a hang took ten seconds.
    kinds = {"deliver": Kind(breaker={"period": 6 * hang, "cooldown": 3 * hang})}
    healthy, hanging = [], []
    for number in range(1600):
        after = max(0, number // 20 * 20 - 200)
        healthy.append(Job("deliver", about(random, hang / 4), key=number % 20, after=after))
        hanging.append(Job("deliver", hang, key=20 + number % 20, fails=True, after=after))
    jobs = [job for pair in zip(healthy, hanging, strict=True) for job in pair]
    record = play(Workload(kinds, jobs, 1500, slots=slots))
    yield from checks.limits_hold(record)
    alone = play(Workload(kinds, healthy, 300, slots=slots)).busy_slots()
    used = record.busy_slots(lambda job: not job.fails)
    yield Figure("the healthy hosts' rate against theirs alone", used / alone, least=0.8)


def bad_item(random, play):
    """One bad item in a chunk of 100 fails alone, after a few more calls."""
    bad = random.randrange(100)
    items = [Job("index", 0.02, fails=number == bad) for number in range(100)]
    options = {"chunk": 100, "max_attempts": random.choice([2, 3]), "backoff": "1 second"}
    most = 40
    # It ends when no handler starts anymore.
    workload = Workload({"index": Kind(options=options)}, items, most + 1, random.randint(1, 3))
    calls = play(replace(workload, patience=6)).calls
    done = Counter(job for call in calls if items[bad] not in call.jobs for job in call.jobs)
    yield Figure("items that succeeded once", list(done.values()).count(1), least=99)
    yield Figure("calls", len(calls), most=most)


TRIALS = [
    other_pools,
    crowd,
    crowd_at_a_limit,
    site_backlog,
    queue_weights,
    hanging_hosts,
    bad_item,
]
