"""The jobs of test_process_runner.py. Importing them registers nothing."""

from __future__ import annotations

import asyncio
import ctypes
import itertools
import linecache
import logging
import operator
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import Future
from contextvars import ContextVar, copy_context
from functools import partial

from django.apps import AppConfig

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import registry
from django_pgjobs.handler.context import mark_cancelled
from django_pgjobs.handler.lifecycle import Lifecycle
from django_pgjobs.worker.pools import child
from django_pgjobs.worker.run.stopping.leftovers import aend_leftovers, end_leftovers
from django_pgjobs.worker.run.stopping.sharing import find_shared
from django_pgjobs.worker.run.stopping.starters import is_fenced

#: What all jobs can reach.
SHARED = []


def announce(get_result):
    def middleware(context):
        logging.getLogger(__name__).warning("The middleware has run.")
        return get_result(context)

    return middleware


def get_pid():
    return os.getpid()


def command():
    return os.getpid()


command.pgjobs_command = "check"


def count_jobs(jobs):
    return len(jobs)


def hang(context, obeys=False):
    context.progress(0, 5, "Waiting")
    while not (obeys and context.is_cancelled):
        if context.is_stopping:
            context.progress(1)
        threading.Event().wait(0.005)


def save_and_hang(context):
    # In place of save_cursor(), because the process has no database.
    context._has_saved_progress = True
    hang(context)


def compute(context):
    """Run Python code. Crash at a dump, as one now and then does, or if its source is read."""
    signal.signal(child.DUMP_SIGNAL, lambda *_: os.abort())
    linecache.clearcache()
    sys.addaudithook(lambda event, args: event == "open" and args[0] == __file__ and os.abort())
    context.progress(0, 5, "Waiting")
    while True:
        sum(range(100))


async def compute_in_task(context):
    context.progress(0, 5, "Waiting")
    while True:
        sum(range(100))


def hold_the_gil(context, started):
    libc = ctypes.PyDLL(None)
    calls = partial(libc.mkdir, started.encode(), 0o700), partial(libc.sleep, 600)
    # map() makes the calls from C, so no other thread runs between them. A signal ends a sleep.
    list(map(operator.call, itertools.cycle(calls)))


def write(context):
    context.write("first")
    is_stored = context._output.flush()
    context.write("last")
    return is_stored


def raise_signal(number):
    signal.raise_signal(number)


def set_alarm():
    return signal.alarm(3600)


def exhaust():
    raise MemoryError


def fork(code):
    if pid := os.fork():
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    return None if code is None else sys.exit(code)


def leave_programs(context):
    own, shared = (subprocess.Popen(["cat"], stdin=subprocess.PIPE) for _ in range(2))
    SHARED.append(shared.stdin)
    end_leftovers(context)
    with own, shared:
        SHARED.clear()
    return [own.returncode, shared.returncode]


def leave_thread(context, is_cancelled):
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    if is_cancelled:
        mark_cancelled(context)


async def list_shared(context):
    """Return the names of the things that must outlast this attempt."""
    queue, event = asyncio.Queue(), asyncio.Event()
    things = {
        "handler": asyncio.current_task(),
        "consumer": asyncio.create_task(queue.get()),
        "waiter": asyncio.create_task(event.wait()),
        "future": Future(),
        "thread": threading.Thread(),
        "argument": Future(),
        "variable": Future(),
    }
    context.arguments["future"] = things["argument"]
    ContextVar("future").set(things["variable"])
    SHARED.extend([queue, event, context, copy_context()])
    SHARED.extend(things[name] for name in ("handler", "future", "thread"))
    await asyncio.sleep(0)
    shared = find_shared(context)
    SHARED.clear()
    return [name for name, thing in things.items() if id(thing) in shared]


async def leave_tasks(context):
    """Return whether its own task is cancelled, and whether a shared one is fenced."""
    ended = asyncio.Event()

    async def serve():
        await ended.wait()
        return is_fenced(context)

    own = asyncio.create_task(serve())
    SHARED.append(asyncio.create_task(serve()))
    await aend_leftovers(context)
    ended.set()
    return [own.cancelled(), await SHARED.pop()]


class AlwaysInStep(Lifecycle):
    def must_defer_cancellation(self, context):
        return True


class ShieldedJob(JobDefinition):
    lifecycle = AlwaysInStep()


def register(jobs):
    plain = get_pid, command, write, raise_signal, set_alarm, exhaust, fork
    for function in (*plain, leave_programs, leave_tasks, leave_thread, list_shared):
        jobs.add(JobDefinition(name=function.__name__, function=function))
    jobs.add(JobDefinition(name="hang", function=hang, timeout="2 h", progress_timeout="1 h"))
    for function in (compute, compute_in_task, hold_the_gil):
        jobs.add(
            JobDefinition(
                name=function.__name__, function=function, timeout="2 h", progress_timeout="1 h"
            )
        )
    jobs.add(JobDefinition(name="extended", function=hang))
    jobs.add(JobDefinition(name="saved", function=save_and_hang))
    jobs.add(ShieldedJob(name="shielded", function=hang, timeout=False, progress_timeout="1 h"))
    jobs.add(JobDefinition(name="count_jobs", function=count_jobs, chunk=2))


class ChildJobs(AppConfig):
    name = "tests.worker"

    def ready(self):
        child._REPORT_EVERY = 0.005
        register(registry)
