"""The mixed workload, in which no tenant, key, step name or error message repeats."""

from __future__ import annotations

import gc
import logging
import os
import sys
import tracemalloc
from collections import Counter
from pathlib import Path

from django.contrib.auth.models import Group

from django_pgjobs import Breaker, JobContext, Limit, job

logger = logging.getLogger("shop")


@job
def plain(number):
    return number


@job(timeout="1 hour")
def query(context: JobContext, number):
    logger.info("looking for %s", number)
    context.progress(number)
    return Group.objects.filter(pk=number).exists()


@job(timeout="1 hour")
async def query_async(number):
    return await Group.objects.filter(pk=number).aexists()


@job(breaker=Breaker("hosts", by="number"))
def flaky(context: JobContext, number):
    if context.attempt == 1:
        raise ConnectionError(f"host {number} is down")


@job(max_attempts=1, on_failure=plain)
async def doomed(number):
    raise ValueError(f"order {number} is invalid")


@job
def workflow(context: JobContext, number):
    context.step(f"read {number}", lambda: number)
    child = context.step("start", lambda: plain.enqueue(number=number).id, atomic=True)
    context.wait_for_job("child", child)


@job(atomic=True)
def chain(number):
    plain.using(after=plain.enqueue(number=number)).enqueue(number=number)


@job(unique_by="number", group_by="number")
def keyed(number):
    pass


@job(limits=Limit("api", concurrency=1, per_minute=10, by="number"))
def limited(number):
    pass


@job(pool="processes")
def isolated(number):
    return number


MIX = (plain, query, query_async, flaky, doomed, workflow, chain, keyed, limited, isolated)


@job
def measure():
    """Return what the worker holds, and with PYTHONTRACEMALLOC=1 the lines that allocated it."""
    gc.collect()
    resident_pages = int(Path("/proc/self/statm").read_text().split()[1])
    sizes = {
        "blocks": sys.getallocatedblocks(),
        "bytes": resident_pages * os.sysconf("SC_PAGE_SIZE"),
        "files": len(list(Path("/proc/self/fd").iterdir())),
        "threads": len(list(Path("/proc/self/task").iterdir())),
    }
    objects = Counter(type(one).__qualname__ for one in gc.get_objects())
    if tracemalloc.is_tracing():
        lines = tracemalloc.take_snapshot().statistics("lineno")
        objects.update({str(line.traceback): line.count for line in lines})
    return {"sizes": sizes, "objects": dict(objects.most_common(300))}
