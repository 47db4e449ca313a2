"""Run a program as a job, on the test helpers' worker with real commits, and interrupt it."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import timedelta

import time_machine
from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.utils import timezone

from django_pgjobs import Breaker, JobContext, Snooze, enqueue_batch, get_job, job, operations
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing.worker import InlineWorker
from tests.replays.script import Failure, Script, World, run_without_loop

#: The kinds of point at which each fault can happen. A cancellation is unnoticed until a
#: heartbeat tells the handler about it.
INTERRUPTIONS = {
    "suspension": {"before"},
    "crash": {"statement", "outcome"},
    "shutdown": {"before", "inside"},
    "cancellation": {"before", "inside", "pause"},
    "unnoticed cancellation": {"inside"},
}
FAULTS = INTERRUPTIONS | {
    # A step with retries fails as often as it has tries, while the breaker is open.
    "open breaker": {"try"},
    # A step sees the cancellation, and returns without having done its work.
    "early return on cancellation": {"work"},
    # A member of a batch is stuck until its arguments are replaced.
    "replace": {"member"},
    # The request comes before the step commits its child.
    "cancellation of children": {"child"},
    # A wait begins with code that lacks the name of its message.
    "deploy": {"names"},
    # A message is accepted before the deadline, and committed after it.
    "slow sender": {"message"},
}

WAIT = timedelta(hours=1)
MOST_ROUNDS = 300

#: Another connection, for an operator or a sender who acts while the handler runs.
outside = ThreadPoolExecutor(1)
slow_sender = ThreadPoolExecutor(1)

#: Only the fault opens it.
BANK = Breaker("bank", minimum=100_000)


class Killed(BaseException):
    """Raised by every statement and step of a worker that has crashed."""


@job(max_attempts=MOST_ROUNDS, discard_on=[Exception], retry_on=[Failure], breaker=BANK)
def workflow(context: JobContext):
    run_without_loop(JobScript(Play.current, context).run())


@job(max_attempts=MOST_ROUNDS, discard_on=[Exception], retry_on=[Failure], breaker=BANK)
async def async_workflow(context: JobContext):
    await JobScript(Play.current, context).run()


@job(max_attempts=1, unique_by=["parent", "key"])
def child(*, parent: int, key: str, dies: bool, is_stuck: bool = False):
    if is_stuck:
        Play.current.stuck.append({"parent": parent, "key": key, "dies": dies})
        raise Snooze(MOST_ROUNDS * WAIT)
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
        self.stuck, self.has_cancelled_children = [], False
        self.is_breaker_open = self.is_sender_slow = False

    def run(self):
        Play.current = self
        with (
            time_machine.travel(timezone.now()) as clock,
            closing(InlineWorker(get_settings(), registry)) as worker,
        ):
            self.job = (async_workflow if self.program.is_async else workflow).enqueue()
            for _ in range(MOST_ROUNDS):
                self.run_jobs(worker)
                if self.is_sender_slow:
                    self.send_slowly(worker, clock)
                    continue
                is_repaired = self.repair()
                if self.has_ended():
                    break
                if not (self.send_messages() or is_repaired):
                    clock.shift(2 * WAIT)
        ActiveJob.objects.all().delete()
        with connection.cursor() as cursor:
            cursor.execute("DELETE FROM effects RETURNING key")
            self.world.effects = sorted(key for (key,) in cursor)
        return self

    def run_jobs(self, worker):
        worker.maintain()
        while attempt := worker.claim():
            self.run_attempt(worker, attempt)

    def send_slowly(self, worker, clock):
        self.is_sender_slow, block = False, transaction.atomic()
        slow_sender.submit(block.__enter__).result()
        slow_sender.submit(self.send_messages).result()
        clock.shift(2 * WAIT)
        self.run_jobs(worker)
        slow_sender.submit(block.__exit__, None, None, None).result()

    def repair(self):
        """Undo the faults that last, as an operator would. Return whether there were any."""
        is_needed = bool(self.is_breaker_open or self.has_cancelled_children or self.stuck)
        if self.is_breaker_open:
            operations.close_breaker(BANK.name)
        if self.has_cancelled_children:
            for one in CompletedJob.objects.filter(id__gte=self.job.id, status="cancelled"):
                operations.redrive(one.id)
        while self.stuck:
            child.using(replace=True).enqueue(**self.stuck.pop())
        self.is_breaker_open = self.has_cancelled_children = False
        return is_needed

    def run_attempt(self, worker, attempt):
        if attempt.job.id != self.job.id:
            if self.has_cancelled_children:
                self.late_steps.append("a child")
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
        """Return whether the fault happens now."""
        before = self.faults
        if not self.has_crashed and point not in self.points:
            self.points.append(point)
            if point[0] in {"before", "inside"}:
                self.position = " ".join(point)
            if self.is_target(point):
                self.interrupt()
        if self.has_crashed:
            raise Killed
        return self.faults > before

    def interrupt(self):
        self.faults += 1
        if self.fault == "crash":
            self.has_crashed = True
        elif self.fault == "shutdown":
            self.context._stopping.set()
        elif self.fault == "slow sender":
            self.is_sender_slow = True
        elif self.fault == "open breaker" and not self.is_breaker_open:
            self.is_breaker_open = True
            outside.submit(operations.open_breaker, BANK.name).result()
        elif self.fault == "cancellation of children":
            self.has_cancelled_children = True
            outside.submit(self.job.cancel, children=True).result()
        elif self.fault.endswith("cancellation"):
            outside.submit(self.job.cancel).result()
            if self.fault != "unnoticed cancellation":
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
        # Reading is_cancelled can change the outcome, but old releases have nothing else.
        flag = "_stop_reason" if hasattr(self.context, "_stop_reason") else "is_cancelled"
        is_late = self.context.is_stopping or getattr(self.context, flag)

        def call():
            if is_late:
                self.play.late_steps.append(key)
            self.play.reach("inside", key)
            is_child = name.startswith("start ")
            if not is_child and self.play.reach("work", key) and self.context.is_cancelled:
                return f"result of {key}"
            if atomic:
                write_effect(key)
            tries = range(max_attempts if max_attempts > 1 else 0)
            if any(self.play.reach("try", f"{number + 1} of {key}") for number in tries):
                raise Failure(key, is_final=True)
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
        if sent == "late":
            self.play.reach("message", key)
            if stream and self.play.reach("names", key):
                options = {"on": "other"}
        message = await self.call("receive", key, timeout=self.timeout(key, until), **options)
        return message.arrived, message.value

    async def run_child(self, key, dies, in_batch):
        def start():
            self.play.reach("child", key)
            arguments = {"parent": self.context.id, "key": key, "dies": dies}
            if not in_batch:
                return child.enqueue(**arguments).id
            is_stuck = self.play.reach("member", key)
            return enqueue_batch([child.prepare(**arguments, is_stuck=is_stuck)]).id

        awaited = await self.run_step(key, f"start {key}", start, atomic=True)
        ended = await self.call("wait_for_batch" if in_batch else "wait_for_job", key, awaited)
        return [(str(one.status), one.result) for one in (ended if in_batch else [ended])]

    async def run_together(self, branches, how):
        if how == "task group":
            async with asyncio.TaskGroup() as group:
                for branch in branches:
                    group.create_task(branch)
            return
        try:
            results = await asyncio.gather(
                *branches, return_exceptions=how not in {"raise", "catch"}
            )
        except Failure as error:
            if error.key not in self.world.fixed:
                self.world.raised.append(error.key)
            raise
        if how == "check results" and any(
            one for one in results if not isinstance(one, Exception)
        ):
            raise TypeError(f"No branch returns anything, but the results are {results}.")
