"""Jobs that hang in different ways, for the tests of force stop."""

from __future__ import annotations

import asyncio
import ctypes
import logging
import threading
import time
from contextlib import suppress
from datetime import timedelta

from asgiref.sync import sync_to_async
from django.contrib.auth.models import Group
from django.db import connection, transaction

from django_pgjobs import ChunkedJob, JobContext, job
from django_pgjobs.models import ActiveJob
from tests.ledger import note

logger = logging.getLogger(__name__)
logger.setLevel(logging.INFO)

SLOW_QUERY = "SELECT pg_sleep(600)"


def begin(context: JobContext) -> None:
    logger.info("Calling the bank for job %s", context.id)
    note(context, "start")


def wait_in_thread(context: JobContext, secret: str = "") -> None:
    begin(context)
    threading.Event().wait()


async def wait_in_loop(context: JobContext, secret: str = "") -> None:
    begin(context)
    await asyncio.Event().wait()


def hold_the_gil(context: JobContext, secret: str = "") -> None:
    begin(context)
    while True:
        ctypes.PyDLL(None).sleep(600)


WAITING = [
    job(name="hung.thread")(wait_in_thread),
    job(name="hung.task")(wait_in_loop),
    job(name="hung.task_in_thread", pool="threads")(wait_in_loop),
    job(name="hung.process", pool="processes", queue="processes")(wait_in_thread),
    job(name="hung.gil", pool="processes", queue="processes")(hold_the_gil),
]


def query_other_database() -> None:
    """Like a query on a database that the operator's own connection can't see into."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")
    connection.connection.execute(SLOW_QUERY)


def query_in_transaction(context: JobContext) -> None:
    with transaction.atomic():
        Group.objects.create(name=f"group {context.id}")
        begin(context)
        query_other_database()


async def query_from_loop(context: JobContext) -> None:
    await sync_to_async(query_in_transaction)(context)


def wait_in_transaction(context: JobContext) -> None:
    Group.objects.create(name=f"group {context.id}")
    connection.connection.execute("SELECT 1")
    wait_in_thread(context)


LOCKING = [
    job(name="hung.query")(query_in_transaction),
    job(name="hung.query_from_loop")(query_from_loop),
    job(name="hung.query_in_process", pool="processes", queue="processes")(query_in_transaction),
    job(name="hung.transaction", atomic=True)(wait_in_transaction),
]


@job(atomic=True)
def lock_own_row(context: JobContext) -> None:
    ActiveJob.objects.select_for_update().get(pk=context.id)
    wait_in_thread(context)


@job
def poll(context: JobContext) -> None:
    """Loop until it is interrupted, and then try to write."""
    begin(context)
    try:
        while True:
            time.sleep(0.01)
    finally:
        with suppress(Exception):
            Group.objects.create(name="too late")
        note(context, "end")


@job(chunk=10)
def in_chunk(jobs: list[ChunkedJob]) -> None:
    if jobs[0].claims == 1:
        wait_in_thread(jobs[0])


@job(concurrency=1, group_by="account")
def transfer(context: JobContext, account: int, hangs: bool) -> None:
    if hangs:
        wait_in_thread(context)


def wait_for_timeout(context: JobContext) -> None:
    while True:
        time.sleep(0.01)


def read_time_left(context: JobContext) -> bool:
    return context.time_left is not None


TIMING_OUT = [
    job(name="slow.thread", max_attempts=1)(wait_for_timeout),
    job(name="slow.task", max_attempts=1)(wait_in_loop),
    job(name="slow.process", max_attempts=1, pool="processes")(hold_the_gil),
]
UNLIMITED = [
    job(name="slow.opted_out", timeout=False)(read_time_left),
    job(name="slow.reporting", progress_timeout=timedelta(hours=1))(read_time_left),
]
