"""Jobs of the chaos tests: quick, slow, failing, hanging, crashing, and with effects.

Whether one of them misbehaves depends on its claim, not on chance: a first claim does, a later
one mostly does not, so that jobs eventually finish.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from time import monotonic

from django.db import connection, transaction

from django_pgjobs import Cancel, JobContext, Limit, Retry, Snooze, job
from tests.ledger import VARIABLE, note

#: How many jobs of the kind ``limited`` may run at once, for each key.
CONCURRENCY = 3

#: Class of the advisory locks that stand for them.
LIMITED = 7_201

#: The limits of ``metered``.
SHARED = Limit("shared", concurrency=8, cost="cost")
KEYED = Limit("keyed", concurrency=2, by="key")
RATE = Limit("rate", per_second=100)

#: The most polls for the next claim while a process is suspended, at four per second.
LOOKS_AT_MOST = int(os.environ.get("PGJOBS_CHAOS_LOOKS", "32"))

#: Suspends process $1 until a line of the ledger $3 matches $2, or until it has polled $4 times.
STOP = """
kill -STOP "$1"
left=$4
until grep -q "$2" "$3" || test "$left" -le 0; do sleep 0.25; left=$((left - 1)); done
kill -CONT "$1"
"""


class Broken(Exception):
    """The error that handlers raise."""


@job(max_attempts=6)
def quick(context: JobContext, token: str) -> str:
    """Do almost nothing."""
    note(context, "start")
    note(context, "end")
    return token


@job(max_attempts=6, queue="bulk")
def drop(context: JobContext, token: str) -> None:
    """Do almost nothing, in a queue whose claims are not limited by the process pool's size."""
    note(context, "start")
    note(context, "end")


@job(max_attempts=6)
async def quick_async(context: JobContext, token: str) -> None:
    """Do almost nothing, in a coroutine."""
    note(context, "start")
    await asyncio.sleep(0.01)
    note(context, "end")


@job(max_attempts=6)
async def slow_async(context: JobContext, token: str) -> None:
    """Run for a long time in a coroutine, concurrently with others."""
    note(context, "start")
    await asyncio.sleep(1.0)
    note(context, "end")


@job(max_attempts=6, pool="processes")
def computed(context: JobContext, token: str) -> str:
    """Do almost nothing, in a process of its own."""
    note(context, "start")
    note(context, "end")
    return token


@job(max_attempts=6, pool="processes")
def exits_alone(context: JobContext, token: str) -> None:
    """Crash only its own process at first."""
    note(context, "start")
    if context.claims == 1:
        os._exit(3)
    note(context, "end")


@job(max_attempts=6, pool="processes", timeout=timedelta(seconds=0.5))
def hangs_alone(context: JobContext, token: str) -> None:
    """Hang in C code at first, so that only a kill helps."""
    note(context, "start")
    if context.claims == 1:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        os.read(os.pipe()[0], 1)
    note(context, "end")


@job(max_attempts=6, pool="processes", atomic=True)
def transfer_alone(context: JobContext, token: str) -> None:
    """Have an effect exactly once, in a child process that dies on the first attempt."""
    note(context, "start")
    have_effect(context, token)
    if context.claims == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    note(context, "end")


@job(max_attempts=6)
def slow(context: JobContext, token: str) -> None:
    """Take long, and give up when the lease is lost."""
    note(context, "start")
    work(context, 1.5)
    note(context, "end")


@job(max_attempts=6)
def stubborn(context: JobContext, token: str) -> None:
    """Take long, and ignore a lost lease."""
    note(context, "start")
    threading.Event().wait(0.7)
    note(context, "end")


@job(max_attempts=6, timeout=timedelta(seconds=0.3))
def late(context: JobContext, token: str) -> None:
    """Take too long at first."""
    note(context, "start")
    if context.claims == 1:
        for _ in range(1000):
            threading.Event().wait(0.01)
    note(context, "end")


@job(max_attempts=6)
def flaky(context: JobContext, token: str) -> None:
    """Fail at first."""
    note(context, "start")
    if context.attempt == 1:
        raise Retry("At first it fails.", delay=timedelta(seconds=0.1))
    note(context, "end")


@job(max_attempts=2)
def broken(context: JobContext, token: str) -> None:
    """Fail always."""
    note(context, "start")
    raise Broken("It always fails.")


@job
def unwanted(context: JobContext, token: str) -> None:
    """Cancel itself."""
    note(context, "start")
    raise Cancel("Nobody needs it.")


@job(max_attempts=6)
def sleepy(context: JobContext, token: str) -> None:
    """Snooze twice."""
    note(context, "start")
    if context.claims < 3:
        raise Snooze(timedelta(seconds=0.2))
    note(context, "end")


@job(max_attempts=2)
def exits(context: JobContext, token: str) -> None:
    """Crash the process at first, as a bug in a library does."""
    note(context, "start")
    if context.claims == 1:
        os._exit(3)
    note(context, "end")


@job(max_attempts=2)
def killed(context: JobContext, token: str) -> None:
    """Crash the process always, as running out of memory does."""
    note(context, "start")
    os.kill(os.getpid(), signal.SIGKILL)


@job(max_attempts=6)
def zombie(context: JobContext, token: str) -> None:
    """Suspend the whole process past the lease, then succeed while another one runs the job."""
    note(context, "start")
    if context.claims == 1:
        stop_own_process(context)
    else:
        work(context, 3.0)
    note(context, "end")


@job(max_attempts=6, atomic=True)
def transfer(context: JobContext, token: str) -> None:
    """Have an effect, once."""
    note(context, "start")
    have_effect(context, token)
    note(context, "end")


@job(max_attempts=6, atomic=True)
def transfer_slowly(context: JobContext, token: str) -> None:
    """Have an effect, once, and take long to commit."""
    note(context, "start")
    have_effect(context, token)
    threading.Event().wait(0.5)
    note(context, "end")


@job(max_attempts=6, atomic=True)
def transfer_badly(context: JobContext, token: str) -> None:
    """Have an effect, once, after a failure and a death."""
    note(context, "start")
    have_effect(context, token)
    if context.claims == 1:
        raise Broken("At first it fails.")
    if context.claims == 2:
        os._exit(3)
    note(context, "end")


@job(max_attempts=6, atomic=True)
def transfer_as_zombie(context: JobContext, token: str) -> None:
    """Have an effect exactly once, although the first owner resumes after losing the lease."""
    note(context, "start")
    have_effect(context, token)
    if context.claims == 1:
        stop_own_process(context)
    note(context, "end")


@job
def paced(context: JobContext, milliseconds: int) -> None:
    """Take a given time."""
    note(context, "start")
    threading.Event().wait(milliseconds / 1000)
    note(context, "end")


@job(max_attempts=100)
def step(context: JobContext, token: str, failures: int) -> None:
    """Run briefly in a group, a batch or a graph, after failing the given number of times."""
    note(context, "start")
    threading.Event().wait(0.02)
    if context.claims <= failures:
        raise Broken("It fails as it was told.")
    note(context, "end")


@job(max_attempts=100, limits=[SHARED, KEYED, RATE])
def metered(context: JobContext, token: str, failures: int, key: int, cost: int) -> None:
    """Like ``step``, but under three limits."""
    step.definition.function(context, token, failures)


@job(max_attempts=100, limits=[Limit("limited", concurrency=CONCURRENCY, by="key")])
def limited(context: JobContext, key: int, milliseconds: int) -> None:
    """Run for the given time, under a concurrency limit."""
    note(context, "start")
    with a_place(context, key):
        threading.Event().wait(milliseconds / 1000)
    note(context, "end")


@job(max_attempts=100)
def ordered(context: JobContext, key: int, number: int) -> None:
    """Run as the next job of a group."""
    note(context, "start")
    with connection.cursor() as cursor:
        # An attempt that died after this runs again.
        cursor.execute(
            "UPDATE chaos_lines SET number = %s WHERE key = %s AND number IN (%s, %s)",
            [number, key, number - 1, number],
        )
        if not cursor.rowcount:
            complain(context, f"number {number} of group {key} is not the next")
    note(context, "end")


@contextmanager
def a_place(context: JobContext, key: int) -> Iterator[None]:
    """Hold one of the few advisory locks that stand for the limit, while the block runs.

    They belong to the handler's own connection, so the server frees those of a killed process. The
    limit knows nothing of them.
    """
    with transaction.atomic(), connection.cursor() as cursor:
        for place in range(key * CONCURRENCY, (key + 1) * CONCURRENCY):
            cursor.execute("SELECT pg_try_advisory_xact_lock(%s, %s)", [LIMITED, place])
            if cursor.fetchone() == (True,):
                break
        else:
            complain(context, f"more than {CONCURRENCY} limited jobs run")
        yield


def complain(context: JobContext, what: str) -> None:
    """Record a broken guarantee."""
    with connection.cursor() as cursor:
        cursor.execute(
            "INSERT INTO chaos_complaints (job_id, what) VALUES (%s, %s)", [context.id, what]
        )


@job(max_attempts=6)
def tick(context: JobContext) -> None:
    """Run from a schedule."""
    note(context, "start")
    note(context, "end")


def work(context: JobContext, seconds: float) -> None:
    """Sleep for the given time, or raise if the job is cancelled or lost."""
    ends_at = monotonic() + seconds
    while monotonic() < ends_at:
        if context.is_cancelled:
            raise Broken("The lease was lost, or the job cancelled.")
        threading.Event().wait(0.02)


def stop_own_process(context: JobContext) -> None:
    """Suspend this process, as a paused machine does, until another worker has the job."""
    following = f'"start".*"job": {context.id}, "claim": {context.claims + 1},'
    arguments = [str(os.getpid()), following, os.environ[VARIABLE], str(LOOKS_AT_MOST)]
    subprocess.run(["sh", "-c", STOP, "stop", *arguments], check=False)


def have_effect(context: JobContext, token: str) -> None:
    """Write a row in the transaction of the job."""
    with connection.cursor() as cursor:
        cursor.execute(
            "INSERT INTO chaos_effects (job_id, claim, token) VALUES (%s, %s, %s)",
            [context.id, context.claims, token],
        )
