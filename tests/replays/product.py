"""Run a program as a job, on the test helpers' worker with real commits, and interrupt it."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import timedelta

import time_machine
from asgiref.sync import sync_to_async
from django.db import connection
from django.utils import timezone

from django_pgjobs import JobContext, get_job, job, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing.worker import InlineWorker
from tests.replays.script import Failure, Script, World, run_without_loop

#: The kinds of point at which each fault can happen. A cancellation is unnoticed until a
#: heartbeat tells the handler about it.
FAULTS = {
    "suspension": {"before"},
    "crash": {"statement", "outcome"},
    "shutdown": {"before", "inside"},
    "cancellation": {"before", "inside", "pause"},
    "unnoticed cancellation": {"inside"},
}

WAIT = timedelta(hours=1)
MOST_ROUNDS = 300

#: Another connection, for an operator or a sender who acts while the handler runs.
outside = ThreadPoolExecutor(1)


class Killed(BaseException):
    """Raised by every statement and step of a worker that has crashed."""


@job(max_attempts=MOST_ROUNDS, discard_on=[Exception], retry_on=[Failure])
def workflow(context: JobContext):
    run_without_loop(JobScript(Play.current, context).run())


@job(max_attempts=MOST_ROUNDS, discard_on=[Exception], retry_on=[Failure])
async def async_workflow(context: JobContext):
    await JobScript(Play.current, context).run()


@job(max_attempts=1)
def child(*, key: str, dies: bool):
    if dies:
        raise ValueError(key)
    return key


def write_effect(key):
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO effects VALUES (%s)", [key])


class Play:
    """One job. Its fault happens when it first reaches a point, or each point if that is None."""

    current = None

    def __init__(self, program, fault=None, point=None):
        self.program, self.fault, self.point = program, fault, point
        self.world = World()
        self.points, self.position = [], "start"
        self.deadlines, self.unsent = {}, []
        self.faults, self.late_steps = 0, []
        self.has_crashed, self.error = False, None

    def run(self):
        Play.current = self
        with (
            time_machine.travel(timezone.now()) as clock,
            closing(InlineWorker(get_settings(), registry)) as worker,
        ):
            self.job = (async_workflow if self.program.is_async else workflow).enqueue()
            for _ in range(MOST_ROUNDS):
                worker.maintain()
                while attempt := worker.claim():
                    self.run_attempt(worker, attempt)
                if self.has_ended():
                    break
                if not self.send_messages():
                    clock.shift(2 * WAIT)
        ActiveJob.objects.all().delete()
        with connection.cursor() as cursor:
            cursor.execute("DELETE FROM effects RETURNING key")
            self.world.effects = sorted(key for (key,) in cursor)
        return self

    def run_attempt(self, worker, attempt):
        if attempt.job.id != self.job.id:
            worker.finish(worker.execute(attempt))
            return
        self.context, self.has_crashed = attempt.context, False
        self.context._stopping = threading.Event()
        with suppress(Killed), connection.execute_wrapper(self.execute):
            ended = worker.execute(attempt)
            self.reach("outcome", f"after {self.position}")
        if self.has_crashed:
            worker.abandon(attempt)
        else:
            worker.finish(ended)
            self.error = getattr(ended[0][1], "error_message", None)
            self.reach("pause", f"after {self.position}")

    def has_ended(self):
        self.world.status = str(get_job(self.job.id).status)
        if self.world.status == "cancelled":
            operations.redrive(self.job.id)
        return self.world.status in {"completed", "dead"}

    def send_messages(self):
        """Send what the last run has asked for, as a redelivery if it was a replay."""
        unsent, self.unsent = self.unsent, []
        return sum(send() for send in unsent)

    def execute(self, execute, sql, *arguments):
        self.reach("statement", f"{sql.splitlines()[0][:30]!r} after {self.position}")
        return execute(sql, *arguments)

    def is_target(self, point):
        return point[0] in FAULTS.get(self.fault, ()) and self.point in {None, point}

    def reach(self, *point):
        if not self.has_crashed and point not in self.points:
            self.points.append(point)
            if point[0] in {"before", "inside"}:
                self.position = " ".join(point)
            if self.is_target(point):
                self.interrupt()
        if self.has_crashed:
            raise Killed

    def interrupt(self):
        self.faults += 1
        if self.fault == "crash":
            self.has_crashed = True
        elif self.fault == "shutdown":
            self.context._stopping.set()
        elif self.fault.endswith("cancellation"):
            outside.submit(self.job.cancel).result()
            if self.fault == "cancellation":
                self.context.cancel()


class JobScript(Script):
    def __init__(self, play, context):
        super().__init__(play.world)
        self.play, self.context = play, context

    async def run(self):
        self.world.path = self.path
        try:
            await self.play.program.function(self)
            await self.begin("return")
        except Exception as error:
            self.catch(error)
            if isinstance(error, Failure) and self.is_retried(error):
                self.go_on()
            raise

    async def call(self, method, *arguments, **options):
        if self.play.program.is_async:
            return await getattr(self.context, f"a{method}")(*arguments, **options)
        return getattr(self.context, method)(*arguments, **options)

    async def begin(self, label):
        key = await super().begin(label)
        self.play.reach("before", key)
        if (
            self.play.fault == "suspension"
            and self.play.is_target(("before", key))
            and self.may_wait
        ):
            await self.call("sleep", f"before {key}", WAIT)
        return key

    def go_on(self):
        if not self.play.has_crashed:
            super().go_on()

    async def run_step(self, key, name, function, *, atomic, max_attempts=0, slow=False):
        is_late = self.context.is_stopping or self.context.is_cancelled

        def call():
            if is_late:
                self.play.late_steps.append(key)
            self.play.reach("inside", key)
            if atomic:
                write_effect(key)
            return function()

        async def acall():
            # Let the other branches run while this step is in flight.
            for _ in range(20 if slow else 1):
                await sync_to_async(lambda: None)()
            return call()

        options = {"max_attempts": max_attempts, "backoff": WAIT} if max_attempts else {}
        is_async = self.play.program.is_async and not atomic
        return await self.call("step", name, acall if is_async else call, atomic=atomic, **options)

    def timeout(self, key, until):
        now = timezone.now()
        deadline = self.play.deadlines.setdefault(key, now + WAIT)
        return {"duration": WAIT, "time left": deadline - now, "date": deadline}[until]

    async def run_sleep(self, key, until):
        return await self.call("sleep", key, self.timeout(key, until))

    async def run_receive(self, key, until, sent, stream):
        def send():
            handle = self.play.job
            return handle.send(stream, key, key=key) if stream else handle.send(key, key)

        if sent == "early":
            outside.submit(send).result()
        if sent != "never":
            self.play.unsent.append(send)
        options = {"on": [stream, "other"]} if stream else {}
        message = await self.call("receive", key, timeout=self.timeout(key, until), **options)
        return message.arrived, message.value

    async def run_child(self, key, dies):
        def start():
            return child.enqueue(key=key, dies=dies).id

        job_id = await self.run_step(key, f"start {key}", start, atomic=True)
        ended = await self.call("wait_for_job", key, job_id)
        return str(ended.status), ended.result

    async def run_together(self, branches, how):
        if how == "task group":
            async with asyncio.TaskGroup() as group:
                for branch in branches:
                    group.create_task(branch)
            return
        try:
            await asyncio.gather(*branches, return_exceptions=how == "return exceptions")
        except Failure as error:
            if error.key not in self.world.fixed:
                self.world.raised.append(error.key)
            raise
