"""Handlers that render, log, query, lock and start programs and tasks until they are interrupted.

A case's programs and tasks hold a shared lock on its file, which shows whether any still runs.
Those that it shares must instead survive, which the next jobs check.
"""

from __future__ import annotations

import asyncio
import fcntl
import logging
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random

from asgiref.sync import sync_to_async
from django.contrib.auth.models import Permission
from django.db import connection, transaction
from django.template import Context, Template
from django.utils import timezone, translation

import django_pgjobs
from django_pgjobs import Snooze, job
from tests.interruptions.cases import SHAPES
from tests.reports import observer

TIMEOUT = 0.3
#: Seconds. Longer than the test waits, but a fault leaves nothing running for good.
LONG = 120
#: The first key of the handlers' advisory locks.
LOCK_CLASS = 4711

#: Django swallows the exceptions of an operator in a condition.
REPORT = Template(
    "{% load i18n %}{% for row in rows %}{% if row > 0 %}"
    "{% translate 'Yes' %} {{ row|floatformat:2 }} {{ now|date }}"
    "{% endif %}{% endfor %}"
)

lock = threading.Lock()
#: What each running case has started for later jobs to use, by its file.
shared_programs = {}
shared_tasks = {}


def query(sql):
    with connection.cursor() as cursor:
        cursor.execute(f"{sql} -- interruptible")


def log():
    for row in range(5):
        logging.getLogger("shop").info("row %s", row)


def render():
    REPORT.render(Context({"rows": range(10), "now": timezone.now()}))


def translate():
    for _ in range(20):
        with translation.override("de"), timezone.override("Europe/Berlin"):
            assert translation.gettext("Yes") == "Ja"


def read_models():
    assert list(Permission.objects.select_related("content_type")[:5])


def run_program():
    subprocess.run(["true"], check=True)


#: Their libraries have locks that all threads share.
LIBRARY_CALLS = [render, translate, read_models, log, run_program]


def repeat(action):
    # A timeout lets a sync_to_async call finish, so on a busy machine this must not outlast the
    # grace period.
    ends_at = time.monotonic() + 3 * TIMEOUT
    for _ in range(50):
        action()
        if time.monotonic() > ends_at:
            break


def hold_lock():
    with lock:
        sum(range(2000))


def short_query():
    query("SELECT pg_sleep(0.003)")


def in_transaction(action=short_query):
    with transaction.atomic():
        query(f"SELECT pg_advisory_xact_lock_shared({LOCK_CLASS}, 1)")
        log()
        action()


def lock_session():
    query(f"SELECT pg_advisory_lock_shared({LOCK_CLASS}, 2)")


def long_query():
    query(f"SELECT pg_sleep({LONG})")


async def serve(asked):
    await asked.wait()
    await sync_to_async(short_query)()


def take_all(shared):
    with suppress(KeyError):
        while True:
            yield shared.popitem()[1]


class Work:
    """The behavior of one case's handler."""

    def __init__(self, context):
        self.context = context
        self.file = Path(context.arguments["file"])
        self.reaction = context.arguments["reaction"]
        self.caught = BaseException if self.reaction == "persist" else Exception
        self.random = Random(self.file.name)
        self.command = ["flock", "--shared", str(self.file), "sleep", str(LONG)]
        self.programs = []
        self.is_timed_in_thread = bool(context._expires_at) and context.queue != "async"
        self.is_done = context.claims > 1

    def start_program(self):
        if len(self.programs) < 2:
            self.programs.append(subprocess.Popen(self.command))
        self.programs[0].poll()

    def share_program(self):
        if self.file not in shared_programs:
            shared_programs[self.file] = subprocess.Popen(["cat"], stdin=subprocess.PIPE)

    def wait_for_program(self):
        subprocess.run(self.command, check=False, timeout=self.random.choice([None, LONG]))

    def actions(self):
        """Yield each action, with the pause before it."""
        short = [
            log,
            *LIBRARY_CALLS,
            hold_lock,
            short_query,
            in_transaction,
            lock_session,
            self.start_program,
            self.share_program,
        ]
        long = [long_query, lambda: in_transaction(long_query), self.wait_for_program]
        self.file.with_suffix(".started").touch()
        if self.is_timed_in_thread and self.random.random() < 0.5:
            # Be busy in one library at the timeout. Otherwise that nearly always finds a wait.
            yield TIMEOUT - 0.05, partial(repeat, self.random.choice(LIBRARY_CALLS))
        else:
            yield self.random.uniform(0, TIMEOUT), self.random.choice(short)
        rests_at = time.monotonic() + 2 * TIMEOUT
        while self.goes_on():
            action = self.random.choice(long if self.random.random() < 0.04 else short)
            # Save CPU time during a grace period.
            yield 0.3 * (time.monotonic() > rests_at), action

    def goes_on(self):
        is_told = self.reaction == "obey" and self.context.is_cancelled
        return not (self.is_done or is_told) and self.file.exists()

    def react(self, error):
        self.file.with_suffix(".reacted").touch()
        self.is_done = self.reaction not in {"ignore", "persist"}
        match self.reaction:
            case "raise" | "obey":
                raise error
            case "wrap":
                raise ValueError("The item failed.") from error
            case "snooze":
                raise Snooze(3600)
            case "keep":
                django_pgjobs.keep_partial_work()

    @contextmanager
    def watched(self):
        with self.file.open() as file:
            if self.reaction == "persist":
                fcntl.flock(file, fcntl.LOCK_SH)
            yield

    def run(self):
        if self.goes_on():
            with self.watched():
                self.loop()

    def loop(self):
        while self.goes_on():
            try:
                for pause, action in self.actions():
                    time.sleep(pause)
                    action()
            except self.caught as error:
                self.react(error)

    async def arun(self):
        self.task = asyncio.create_task(self.hold_file())
        # In the other pools, the event loop ends with the attempt.
        if self.context.queue == "async":
            asked = asyncio.Event()
            shared_tasks[self.file] = asked, asyncio.create_task(serve(asked))
        if self.goes_on():
            with self.watched():
                await self.aloop()

    async def aloop(self):
        while self.goes_on():
            try:
                for pause, action in self.actions():
                    await asyncio.sleep(pause)
                    await sync_to_async(action, thread_sensitive=self.random.random() < 0.9)()
            except (self.caught, asyncio.CancelledError) as error:
                self.react(error)

    async def hold_file(self):
        with self.file.open() as file:
            fcntl.flock(file, fcntl.LOCK_SH)
            await asyncio.sleep(LONG)


def plain(context, *, file, reaction):
    Work(context).run()


def atomic(context, *, file, reaction):
    if context.claims == 1:
        query(f"INSERT INTO effects VALUES ({context.id})")
    Work(context).run()


def chunk(jobs):
    Work(jobs[0]).run()


def step(context, *, file, reaction):
    context.step("work", Work(context).run)


async def coroutine(context, *, file, reaction):
    if context.claims == 1:
        await Work(context).arun()


async def async_chunk(jobs):
    await coroutine(jobs[0], **jobs[0].arguments)


async def async_step(context, *, file, reaction):
    if context.claims == 1:
        await context.astep("work", Work(context).arun)


def use_libraries():
    for action in LIBRARY_CALLS:
        action()
    connection.close()


def next_job():
    """Use what an interrupted handler may have left locked or broken."""
    hold_lock()
    in_transaction()
    # The thread that has left a reentrant lock held can still take it.
    with ThreadPoolExecutor(1) as another_thread:
        another_thread.submit(use_libraries).result()
    for program in take_all(shared_programs):
        program.communicate()
        assert program.returncode == 0, "a shared program was killed"


async def async_next_job():
    await sync_to_async(next_job)()
    for asked, task in take_all(shared_tasks):
        asked.set()
        await task


@job(queue="async", max_attempts=1)
async def bystander(*, file):
    """Share a connection with the handlers that are interrupted."""
    while await asyncio.to_thread(Path(file).exists):
        await sync_to_async(lambda: connection.cursor().execute("SELECT pg_sleep(0.02)"))()


OPTIONS = {"atomic": {"atomic": True}, "chunk": {"chunk": 2}, "async_chunk": {"chunk": 2}}

HANDLERS = {
    (pool, shape, has_timeout): job(
        name=f"{pool}.{shape}.{has_timeout}",
        pool=pool,
        queue=pool,
        timeout=has_timeout and TIMEOUT,
        **OPTIONS.get(shape, {}),
    )(globals()[shape])
    for pool, shapes in SHAPES.items()
    for shape in shapes
    for has_timeout in (True, False)
}

# In the event loop, a sync receiver would wait for a thread that another handler blocks.
for (pool, _, _), handler in HANDLERS.items():
    observer.connect(handler.definition, is_async=pool == "async")

NEXT_JOBS = {
    pool: job(name=f"{pool}.next", pool=pool, queue=pool, max_attempts=1)(
        async_next_job if pool == "async" else next_job
    )
    for pool in SHAPES
}
