"""Handlers of the workload. Each has a label, under which it writes its events to the ledger.

``run`` is a call of the handler, and ``error`` an exception of its own, which may cost an attempt.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from datetime import timedelta
from time import sleep

from celery import Celery
from django.db import Error, connection

from django_pgjobs import JobContext, Limit, job
from tests.ledger import VARIABLE, write

app = Celery("outages", set_as_current=False)
app.conf.update(
    broker_transport="django_pgjobs.celery:Transport",
    result_backend="django_pgjobs.celery:ResultBackend",
    # This site has no celery worker, and pgjobs_worker serves a queue that jobs share.
    task_default_queue="default",
    worker_pool="prefork" if os.environ["PGJOBS_OUTAGES_POOL"] == "processes" else "threads",
)


def run(label, *, fails=False):
    write("run", label=label)
    # See OutageSite.holding_handlers.
    with open(os.environ[VARIABLE]) as ledger:
        fcntl.flock(ledger, fcntl.LOCK_SH)
    if fails:
        write("error", label=label)
        raise ValueError(label)
    return label


def book(label):
    try:
        with connection.cursor() as cursor:
            cursor.execute('INSERT INTO "effects" VALUES (%s)', [label])
    except Error:
        write("error", label=label)
        raise
    return label


@job
def plain(*, label: str):
    return run(label)


@job
def retried(context: JobContext, *, label: str):
    return run(label, fails=context.attempt == 1)


@job(max_attempts=1)
def once(*, label: str, fails: bool = False):
    return run(label, fails=fails)


@job
def slow(context: JobContext, *, label: str):
    context.progress(1, 2)
    # Long enough for a heartbeat.
    sleep(0.3)
    return run(label)


# Its own write may fail for as long as the outage lasts.
@job(atomic=True, max_attempts=100)
def atomic(*, label: str):
    return book(run(label))


@job(atomic=True, max_attempts=1)
def atomic_once(*, label: str):
    return book(run(label))


# The event loop has free slots, so the gated jobs are claimed together, and all but one blocked.
@job(limits=[Limit("outages", concurrency=1)])
async def limited(*, label: str):
    # A handoff needs a claimer that has had time to become idle.
    await asyncio.sleep(0.05)
    return run(label)


@job(group_by="key")
async def grouped(*, label: str, key: int):
    await asyncio.sleep(0.05)
    return run(label)


@job(max_attempts=100)
def steps(context: JobContext, *, label: str):
    context.step("plain", lambda: run(label))
    context.sleep("rest", timedelta(seconds=0.05))
    return context.step("atomic", lambda: book(label), atomic=True)


@job(max_attempts=1)
async def async_step(context: JobContext, *, label: str):
    return await context.astep("plain", lambda: run(label))


@app.task(name="outages.early")
def early(*results, label):
    return [run(label), *results]


@app.task(name="outages.late", acks_late=True)
def late(*results, label):
    return [run(label), *results]


@app.task(name="outages.failing")
def failing(*, label):
    return run(label, fails=True)
