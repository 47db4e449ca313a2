"""Declare the workload's jobs. Their handlers write down when they start and end."""

from __future__ import annotations

import asyncio
import time
from contextlib import contextmanager
from math import inf

from django_pgjobs import Breaker, Limit, job
from tests import ledger
from tests.fairness.workload import load_workload


@contextmanager
def recorded(*numbers):
    """Record one handler call for these jobs, and yield how long it takes."""
    jobs = [load_workload().jobs[number] for number in numbers]
    ledger.write("start", jobs=numbers)
    ledger.append(ledger.folder() / "starts", ".")
    yield jobs[0].seconds
    ledger.write("end", jobs=numbers)
    if any(planned.fails for planned in jobs):
        raise ConnectionError


def limit_of(rule):
    numbers = {"concurrency": rule.concurrency, rule.period: rule.rate}
    return Limit(
        rule.name,
        by="key" if rule.by == "key" else (),
        per_tenant=rule.by == "tenant",
        cost="cost" if rule.is_weighted else 1,
        **{name: number for name, number in numbers.items() if number < inf},
    )


def declare(name, kind):
    def run(number, key, cost):
        with recorded(number) as seconds:
            time.sleep(seconds)

    async def run_async(number, key, cost):
        with recorded(number) as seconds:
            await asyncio.sleep(seconds)

    def run_chunk(jobs):
        with recorded(*(member.arguments["number"] for member in jobs)) as seconds:
            time.sleep(seconds)

    options = {"name": name, "limits": list(map(limit_of, kind.rules)), **kind.options}
    if kind.breaker is not None:
        options["breaker"] = Breaker(name, by="key", **kind.breaker)
    if kind.pool == "async":
        return job(**options)(run_async)
    return job(pool=kind.pool, **options)(run_chunk if "chunk" in options else run)


DECLARED = {name: declare(name, kind) for name, kind in load_workload().kinds.items()}
