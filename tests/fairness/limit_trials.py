"""Trials of limits. Each draws workloads, plays them, and yields figures."""

from __future__ import annotations

from dataclasses import replace

from tests.fairness import checks
from tests.fairness.checks import Figure
from tests.fairness.workload import Job, Kind, Rule, Workload, about


def budget(random, play):
    """A daily budget buys that many starts, on workers that expect fast jobs and are replaced."""
    workers, slots = random.choice([(1, 3), (1, 10), (2, 4)])
    allowed = 3 * workers * slots
    # With "ask", the worker can't tell the slow jobs from the fast ones until they stall.
    fast = random.choice(["ping", "ask"])
    cost = random.choice([1, 500])
    rules = (Rule("llm", rate=allowed * cost, period="per_day", is_weighted=True),)
    jobs = [Job(fast, 0.002, cost=0) for _ in range(60)]
    jobs += [
        Job("ask", 2.5, tenant=random.randrange(3), cost=cost, after=60, delay=0.5)
        for _ in range(allowed + 5)
    ]
    kinds = {"ping": Kind(), "ask": Kind(rules)}
    deploy_after = 60 + random.choice([1, allowed + 1])
    workload = Workload(kinds, jobs, 60 + allowed, workers, slots, deploy_after=deploy_after)
    yield from checks.limits_hold(play(workload))


def turns(random, play):
    """Tenants take turns at one limit, in any pool, while new jobs keep arriving."""
    tenants = random.choice([1, 5, 40, 200, 2000])
    pool = random.choice(["threads", "async", "processes"])
    permits = random.choice([2, 6])
    rule = random.choice([Rule("api", concurrency=permits), Rule("api", rate=40)])
    if pool == "processes":
        rule = Rule("api", concurrency=2, rate=1000)
    starts = max(300, 4 * min(tenants, 200))

    def draw(tenant, after):
        return Job("call", about(random, 0.02), tenant, priority=random.randrange(4), after=after)

    jobs = [draw(1 + number % tenants, 0) for number in range(max(100, 3 * tenants))]
    jobs += [draw(random.randint(1, tenants), after) for after in range(starts)]
    kinds = {"call": Kind((rule,), pool)}
    record = play(Workload(kinds, jobs, starts, random.randint(1, 3), random.choice([3, 10])))
    yield from checks.limits_hold(record)
    yield from checks.nothing_idles(record)
    yield from checks.tenants_take_turns(record, slack=80)
    yield from checks.priorities_hold(record, slack=40)


def priorities(random, play):
    """Workers whose timers fire together keep each tenant's order at a rate."""
    tenants = random.choice([60, 100])
    jobs = [
        Job("call", 0.1, tenant, priority=priority)
        for priority in range(8)
        for tenant in range(1, tenants + 1)
    ]
    record = play(Workload({"call": Kind((Rule("api", rate=20),))}, jobs, 260, workers=3))
    yield from checks.limits_hold(record)
    yield from checks.tenants_take_turns(record, slack=20)
    yield from checks.priorities_hold(record, slack=30)


def costly_jobs(random, play):
    """Costly jobs get their turns among other tenants' small ones, which get what is left."""
    others = random.choice([1, 20])
    cost = random.choice([55, 60])
    small = [
        Job("ask", 0.02, tenant=2 + random.randrange(others), cost=5, delay=number / 11)
        for number in range(200)
    ]
    costly = [Job("ask", 0.02, tenant=1, cost=cost, after=20) for _ in range(30)]
    kinds = {"ask": Kind((Rule("llm", rate=90, is_weighted=True),))}
    record = play(Workload(kinds, small + costly, 90, workers=random.randint(1, 3)))
    yield from checks.limits_hold(record)
    yield Figure("starts before the first costly job", record.wait_of(costly[0]), most=40)
    yield Figure("share of the small jobs", 1 - record.shares("tenant")[1], least=0.75)


def _draw_two_limits(random, owners, each):
    """Return a backlog under a shared limit and an own one, and the attribute that owns it."""
    by = random.choice(["key", "tenant"])
    if random.random() < 0.6:
        rules = Rule("api", concurrency=6), Rule("shop", concurrency=1, by=by)
    else:
        rules = Rule("api", rate=12), Rule("shop", rate=2, by=by)
    jobs = [
        Job("call", 0.5 * random.uniform(0.8, 1.2), **{by: owner})
        for owner in range(1, owners + 1)
        for _ in range(each)
    ]
    return Workload({"call": Kind(rules)}, jobs, 150, random.randint(1, 2), slots=15), by


def two_limits(random, play):
    """A limit for each shop leaves the shared one in full use, whatever else changes."""
    workload, by = _draw_two_limits(random, owners=random.choice([9, 15]), each=300)
    record = play(workload)
    yield from checks.limits_hold(record)
    yield from checks.nothing_idles(record)
    yield from checks.tenants_take_turns(record, slack=15)
    control = play(workload.with_rules(lambda rules: rules[:1]))
    yield from checks.uses_as_much("against one limit", record, control)

    unreached = Rule(random.choice("az"), rate=10**6, by=random.choice([None, by]))
    variants = {
        "after a rename": workload.with_rules(lambda two: [two[0], replace(two[1], name="a")]),
        "with an unreached limit": workload.with_rules(lambda two: [*two, unreached]),
        "with another worker": replace(workload, workers=workload.workers + 1),
    }
    label = random.choice(list(variants))
    varied = play(variants[label])
    yield from checks.uses_as_much(label, varied, control)
    yield from checks.shares_are_alike(label, varied, record, by)


def many_keys(random, play):
    """The same holds with 5,000 shops."""
    workload, _ = _draw_two_limits(random, owners=5000, each=3)
    workload = replace(workload, starts=240)
    record = play(workload)
    yield from checks.limits_hold(record)
    control = play(workload.with_rules(lambda rules: rules[:1]))
    yield from checks.uses_as_much("against one limit", record, control)


def bystanders(random, play):
    """Jobs that wait for a spent budget don't hold up their shop's jobs that don't need it."""
    by = random.choice(["key", "tenant"])
    own = Rule("shop", concurrency=random.choice([1, 2]), by=by)
    kinds = {"ask": Kind((Rule("llm", rate=10, period="per_day"), own)), "sync": Kind((own,))}
    jobs = [
        Job(kind, 0.02, **{by: owner})
        for kind, count in [("ask", 200), ("sync", 20)]
        for owner in (1, 2, 3)
        for _ in range(count)
    ]
    yield from checks.limits_hold(play(Workload(kinds, jobs, 70, random.randint(1, 2))))


def capped_tenants(random, play):
    """Tenants that can't use their turns leave the permits to the others."""
    caps = dict.fromkeys(range(1, 1 + random.choice([1, 4])), 1)
    jobs = [Job("call", about(random, 0.1), 5 + number % 3) for number in range(400)]
    kinds = {"call": Kind((Rule("api", concurrency=4),)), "export": Kind()}
    control = Workload(kinds, jobs, 240, caps=caps)
    held = [Job("call", 0.1, tenant) for tenant in caps for _ in range(100)]
    held += [Job("export", 600, tenant, priority=1, after=60) for tenant in caps]
    record = play(replace(control, jobs=jobs + held))
    yield from checks.limits_hold(record)
    used = record.busy_slots(lambda job: job.kind == "call") / play(control).busy_slots()
    yield Figure("use against no capped tenants", used, least=0.6)


def rolling_deploy(random, play):
    """Beside the last release's worker, no limit is exceeded and every job starts."""
    api, disk = Rule("api", concurrency=random.randint(1, 3)), Rule("zone", rate=40)
    own = Rule("shop", concurrency=1, by=random.choice(["key", "tenant"]))
    kinds = {"all": Kind((api, own, disk)), "two": Kind((api, own)), "own": Kind((own,))}
    jobs = [
        Job(
            random.choice(list(kinds)),
            about(random, 0.03),
            tenant=random.randrange(4),
            key=random.randrange(4),
            after=max(0, number - 60),
        )
        for number in range(200)
    ]
    yield from checks.limits_hold(play(Workload(kinds, jobs, 200, workers=2, old_workers=1)))


TRIALS = [
    budget,
    turns,
    priorities,
    costly_jobs,
    two_limits,
    many_keys,
    bystanders,
    capped_tenants,
    rolling_deploy,
]
