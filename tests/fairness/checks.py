"""The promises. Each check yields figures, and each figure knows its bound."""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass
from math import ceil, inf

from tests.fairness.workload import PERIODS

#: Seconds by which a handler may start later than its rate limit counted it.
START_LAG = 1.5

#: Seconds for which capacity must be free to count as idle: maintenance sweeps once a second.
LASTING = 4


@dataclass(frozen=True)
class Figure:
    label: str
    value: float
    least: float = -inf
    most: float = inf

    @property
    def holds(self):
        return self.least <= self.value <= self.most

    def __str__(self):
        bound = f"at most {self.most:g}" if self.most < inf else f"at least {self.least:g}"
        return f"{self.label}: {round(self.value, 2):g} ({bound})"


def limits_hold(record):
    """The workload gets all the starts that its limits allow, and no more."""
    yield Figure("starts", len(record.calls), least=record.workload.starts)
    by_gate = defaultdict(list)
    for call in record.calls:
        for rule in record.rules_of(call.job):
            by_gate[rule.gate_of(call.job)].append(call)
    exceeded = sum(_is_exceeded(rule, calls) for (rule, _), calls in by_gate.items())
    yield Figure("exceeded limits", exceeded, most=0)


def _is_exceeded(rule, calls):
    for index, call in enumerate(calls):
        held = used = 0
        for earlier in reversed(calls[: index + 1]):
            used += rule.cost_of(earlier.job)
            held += rule.cost_of(earlier.job) * (earlier.end > call.start)
            periods = ceil((call.start - earlier.start + START_LAG) / PERIODS[rule.period])
            if held > rule.concurrency or used > periods * rule.rate:
                return True
    return False


def nothing_idles(record):
    """No job waits while a slot and all of its limits have lasting room for it."""
    workload = record.workload
    idle = set()
    for since in range(ceil(record.steady_calls[0].start), int(record.until) - LASTING):
        until = since + LASTING
        held, used = _peaks(record, since, until)
        idle.update(
            job
            for job, enqueued_at in record.enqueued_at.items()
            if enqueued_at < since and record.started_at[job] > until
            if held["slots"] < workload.workers * workload.slots
            if held[job.tenant] < workload.caps.get(job.tenant, inf)
            if all(
                held[rule.gate_of(job)] + rule.cost_of(job) <= rule.concurrency
                and used[rule.gate_of(job)] + rule.cost_of(job) <= rule.rate
                for rule in record.rules_of(job)
            )
        )
    yield Figure("jobs that waited beside free capacity", len(idle), most=0)


def _peaks(record, since, until):
    """Return the most that was held of each capacity, and used of each rate, between two times."""
    most_held, most_used = Counter(), Counter()
    starts = record.calls[record.position(since) : record.position(until)]
    for time in [since, *(call.start for call in starts)]:
        held, used = Counter(), Counter()
        for call in record.calls:
            if call.start > time:
                break
            is_running = call.end > time
            held["slots"] += is_running
            held[call.job.tenant] += is_running
            for rule in record.rules_of(call.job):
                if is_running:
                    held[rule.gate_of(call.job)] += rule.cost_of(call.job)
                if call.start > time - 1.1 * PERIODS[rule.period]:
                    used[rule.gate_of(call.job)] += rule.cost_of(call.job)
        most_held |= held
        most_used |= used
    return most_held, most_used


def tenants_take_turns(record, *, slack):
    """A waiting tenant starts within three rounds, plus the jobs that can start together."""
    by_tenant = record.grouped(lambda job: job.tenant)
    longest = 0
    for jobs in by_tenant.values():
        jobs.sort(key=record.started_at.get)
        served_at = 0
        for index, job in enumerate(jobs):
            since = max(served_at, min(map(record.enqueued_at.get, jobs[index:])))
            served_at = record.started_at[job]
            longest = max(longest, record.position(served_at) - record.position(since))
            if served_at == inf:
                break
    yield Figure("longest wait of a tenant, in starts", longest, most=3 * len(by_tenant) + slack)


def priorities_hold(record, *, slack):
    """No job starts while a more urgent one like it waits, ``slack`` starts before and after."""
    overtakes = 0
    alike = record.grouped(lambda job: (job.tenant, job.kind, job.key))
    for position, call in enumerate(record.calls):
        overtakes += any(
            record.position(record.enqueued_at[other]) + slack < position
            and position + slack < record.position(record.started_at[other])
            for other in alike[call.job.tenant, call.job.kind, call.job.key]
            if other.priority > call.job.priority
        )
    yield Figure("jobs that overtook a higher priority", overtakes, most=len(record.calls) // 200)


def uses_as_much(label, record, control, *, least=0.9):
    yield Figure(f"use {label}", record.busy_slots() / control.busy_slots(), least=least)


def shares_are_alike(label, record, control, attribute):
    moved = (record.shares(attribute) - control.shares(attribute)).total()
    yield Figure(f"starts that moved to another {attribute} {label}", moved, most=0.15)
