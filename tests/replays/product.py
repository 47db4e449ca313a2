"""Run a program as a job, on the test helpers' worker with real commits, and interrupt it."""

from __future__ import annotations

import asyncio
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import timedelta

import time_machine
from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.utils import timezone

from django_pgjobs import (
    Breaker,
    JobContext,
    Snooze,
    enqueue_batch,
    exceptions,
    get_job,
    job,
    operations,
)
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
    # A step sees the cancellation, and returns with only its write done. That counts as Cancel.
    "early return on cancellation": {"work"},
    # A member of a batch is stuck until its arguments are replaced.
    "replace": {"member"},
    # The request comes before the step commits its child.
    "cancellation of children": {"child"},
    # A wait begins with code that lacks the name of its message.
    "deploy": {"names"},
    # A message is accepted before the deadline, and committed after it.
    "slow sender": {"message"},
    # No worker runs until the deadline has passed, and a message that is too late has come.
    "late worker": {"receive"},
    # A child is erased before or after the wait has read its outcome.
    "erasure": {"child ended", "child read"},
}

WAIT = timedelta(hours=1)
MOST_ROUNDS = 300

LATE_WORK = "work begun after the request to stop"

#: Another connection, for an operator or a sender who acts while the handler runs.
outside = ThreadPoolExecutor(1)
slow_sender = ThreadPoolExecutor(1)

#: Only the fault opens it.
BANK = Breaker("bank", minimum=100_000)

#: Old revisions lack StepOrderError.
RETRIED = [Failure, getattr(exceptions, "StepOrderError", Failure)]


class Killed(BaseException):
    """Raised by every statement and step of a worker that has crashed."""


@job(max_attempts=MOST_ROUNDS, discard_on=[Exception], retry_on=RETRIED, breaker=BANK)
def workflow(context: JobContext):
    run_without_loop(Play.current.new_script(context).run())


@job(max_attempts=MOST_ROUNDS, discard_on=[Exception], retry_on=RETRIED, breaker=BANK)
async def async_workflow(context: JobContext):
    await Play.current.new_script(context).run()


@job(max_attempts=1, unique_by=["parent", "key"])
def child(*, parent: int, key: str, dies: bool, is_stuck: bool = False):
    if is_stuck:
        Play.current.stuck.append({"parent": parent, "key": key, "dies": dies})
        raise Snooze(MOST_ROUNDS * WAIT)
    Play.current.ended_children.append(key)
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
        self.faults = 0
        #: What has broken a rule, by the name that the report gives it.
        self.violations = defaultdict(list)
        # The keys of the steps that have done their work, that have returned to the handler, and
        # that run at most once.
        self.done, self.returned, self.once_only = set(), set(), set()
        # A crash may repeat a step in flight. If that runs at most once, the job is in doubt.
        self.may_repeat, self.is_in_doubt = fault == "crash", False
        self.ended_children, self.erased, self.overdue = [], set(), {}
        self.is_deployed = self.is_stopped = self.is_worker_late = False
        self.has_crashed, self.error = False, None
        self.stuck, self.has_cancelled_children = [], False
        self.is_breaker_open = self.is_sender_slow = False

    def __str__(self):
        where = " ".join(self.point or ["at every point"])
        return f"{self.fault}, {where}" if self.fault else "no fault"

    def with_program(self, program):
        return Play(program, self.fault, self.point)

    def new_script(self, context):
        return JobScript(self, context)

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
                if self.is_worker_late:
                    self.delay_worker(clock)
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

    def delay_worker(self, clock):
        self.is_worker_late = False
        self.send_messages()
        clock.shift(2 * WAIT)
        for name in self.job.steps():
            if send := self.overdue.pop(name, None):
                send()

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
        self.has_crashed = False
        if attempt.job.id != self.job.id:
            if self.has_cancelled_children:
                self.violations[LATE_WORK].append("a child")
            worker.finish(worker.execute(attempt))
            while self.ended_children:
                self.reach("child ended", self.ended_children.pop())
            return
        self.context = attempt.context
        self.context._stopping = threading.Event()
        with suppress(Killed), connection.execute_wrapper(self.execute):
            ended = worker.execute(attempt)
            self.reach("outcome", f"after {self.position}")
        if self.has_crashed:
            worker.abandon(attempt)
        else:
            worker.finish(ended)
            self.error = getattr(ended[0][1], "error_message", None)
            self.is_stopped = "before its stored step" in (self.error or "")
            if self.is_stopped and not self.is_deployed:
                self.violations["stops of unchanged code"].append(self.error)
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

    def start_step(self, key):
        self.reach("inside", key)
        if key in self.returned or key in self.done & self.once_only:
            self.violations["repeated steps"].append(key)

    def return_from_step(self, key):
        self.returned.add(key)
        if key not in self.done:
            self.violations["skipped steps"].append(key)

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
                self.interrupt(point)
        if self.has_crashed:
            raise Killed
        return self.faults > before

    def interrupt(self, point):
        self.faults += 1
        if self.fault == "crash":
            self.has_crashed = True
        elif self.fault == "shutdown":
            self.context._stopping.set()
        elif self.fault == "slow sender":
            self.is_sender_slow = True
        elif self.fault == "late worker":
            self.is_worker_late = True
        elif self.fault == "erasure":
            self.erased.add(point[1])
            person = operations.Person(arguments={"key": point[1]})
            outside.submit(operations.erase, person).result()
        elif self.fault == "open breaker" and not self.is_breaker_open:
            self.is_breaker_open = True
            outside.submit(operations.open_breaker, BANK.name).result()
        elif "cancellation" in self.fault:
            self.cancel()

    def cancel(self):
        if self.fault == "cancellation of children":
            self.has_cancelled_children = True
            outside.submit(self.job.cancel, children=True).result()
        else:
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
                self.play.violations[LATE_WORK].append(key)
            self.play.start_step(key)
            if atomic:
                write_effect(key)
            is_child = name.startswith("start ")
            if not is_child and self.play.reach("work", key) and self.context.is_cancelled:
                return f"result of {key}"
            tries = range(max_attempts if max_attempts > 1 else 0)
            if any(self.play.reach("try", f"{number + 1} of {key}") for number in tries):
                raise Failure(key, is_final=True)
            result = function()
            self.play.done.add(key)
            self.play.reach("done", key)
            return result

        async def acall():
            # Let the other branches run while this step is in flight.
            for _ in range(20 if slow else 1):
                await sync_to_async(lambda: None)()
            return call()

        options = {"max_attempts": max_attempts, "backoff": WAIT} if max_attempts else {}
        is_async = self.play.program.is_async and not atomic
        result = await self.call(
            "step", name, acall if is_async else call, atomic=atomic, **options
        )
        self.play.return_from_step(key)
        return result

    def timeout(self, key, until):
        now = timezone.now()
        deadline = self.play.deadlines.setdefault(key, now + WAIT)
        return {"duration": WAIT, "time left": deadline - now, "date": deadline}[until]

    async def run_sleep(self, key, until):
        return await self.call("sleep", key, self.timeout(key, until))

    async def run_receive(self, key, until, sent, stream):
        if stream and sent == "never":
            # A later wait must not get a message that is too late for this one.
            stream = key

        def send():
            handle = self.play.job
            return handle.send(stream, key, key=key) if stream else handle.send(key, key)

        if sent == "early":
            outside.submit(send).result()
        if sent == "never":
            self.play.overdue[key] = send
        else:
            self.play.unsent.append(send)
        options = {"on": [stream, "other"]} if stream else {}
        if sent == "late":
            self.play.reach("message", key)
            if stream and self.play.reach("names", key):
                options = {"on": "other"}
        self.play.reach("receive", key)
        if self.play.program.is_async and self.play.is_target(("receive", key)):
            return await self.race(key, self.timeout(key, until), options)
        message = await self.call("receive", key, timeout=self.timeout(key, until), **options)
        return message.arrived, message.value

    async def race(self, key, timeout, options):
        """Receive with a sleep as the timeout, so that the order of their events decides."""
        calls = (
            self.call("sleep", f"timeout of {key}", timeout),
            self.call("receive", key, **options),
        )
        tasks = [asyncio.create_task(call) for call in calls]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
        message = next(task for task in tasks if task in done).result()
        return (True, message.value) if message else (False, None)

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
        outcomes = [self.read_outcome(key, one) for one in (ended if in_batch else [ended])]
        self.play.reach("child read", key)
        if self.play.is_target(("child read", key)):
            await self.call("sleep", f"after {key}", WAIT)
        return outcomes

    def read_outcome(self, key, ended):
        """Return a child's status and result, as if it hadn't been erased."""
        status = str(ended.status)
        # Old revisions lack has_result, and return None instead of raising.
        if getattr(ended, "has_result", True):
            return status, ended.result
        with suppress(exceptions.ResultNotStored):
            return status, f"{ended.result} without has_result"
        return status, key if status == "completed" and key in self.play.erased else None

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
