"""What a program can call, and the outside world that its steps act on."""

from __future__ import annotations

from collections import Counter
from copy import copy
from dataclasses import dataclass, field
from zlib import crc32


class Failure(Exception):
    """Like many real exceptions, it can't be rebuilt by passing its args to its class."""

    def __init__(self, key, *, is_final):
        super().__init__(f"{key} has failed")
        self.key, self.is_final = key, is_final


class Declined(Failure):
    pass


class Offline(Failure):
    pass


@dataclass
class World:
    """What happened in all runs of a handler. A key names one execution of a statement.

    A step keeps failing until the program acts on the failure, and is then fixed. So repeating it
    is harmless while at-least-once execution allows that, and changes the path afterward.
    """

    fixed: set = field(default_factory=set)
    successes: Counter = field(default_factory=Counter)
    failures: Counter = field(default_factory=Counter)
    effects: list = field(default_factory=list)
    path: list = field(default_factory=list)
    #: The failures that gather() has raised. It may choose any, until the program acts on one.
    raised: list = field(default_factory=list)
    status: str = ""


class Script:
    """One run of a program, or of one of its parallel branches.

    Attributes:
        path: every result and exception that the program has seen.
        unhandled: the keys of the failures that no step or wait has followed yet.
    """

    def __init__(self, world):
        self.world = world
        self.path, self.unhandled = [], set()
        self.reached, self.finished = Counter(), Counter()
        self.may_wait, self.is_parallel = True, False

    async def step(
        self, label, *, atomic=False, fails=0, offline=False, max_attempts=0, slow=False
    ):
        """Run a step that fails in its first tries, or else in its first executions."""
        world, key = self.world, await self.begin(label)

        def function():
            self.go_on()
            if max_attempts:
                is_failing = fails >= max_attempts or world.failures[key] < fails
            else:
                is_failing = self.reached[label] <= fails
            if is_failing and key not in world.fixed:
                world.failures[key] += 1
                raise (Offline if offline else Declined)(key, is_final=bool(max_attempts))
            world.successes[key] += 1
            return f"result of {key}"

        # In a loop, the name of a failed step is used again.
        name = f"{label} {self.finished[label]}"
        try:
            result = await self.run_step(
                key, name, function, atomic=atomic, max_attempts=max_attempts, slow=slow
            )
        except Failure:
            self.unhandled = {key}
            raise
        self.finished[label] += 1
        self.end(key, result)

    async def sleep(self, label, *, until):
        key = await self.begin(label)
        self.end(key, await self.run_sleep(key, until))

    async def receive(self, label, *, until, sent, stream=False):
        key = await self.begin(label)
        self.end(key, await self.run_receive(key, until, sent, label if stream else None))

    async def child(self, label, *, dies=False, in_batch=False):
        key = await self.begin(label)
        self.end(key, await self.run_child(key, dies, in_batch))

    async def gather(self, *functions, how):
        async def run(function, branch):
            try:
                await function(branch)
            except Failure as error:
                branch.catch(error)
                if how in {"raise", "return exceptions", "check results"}:
                    raise

        branches = [copy(self) for _ in functions]
        for branch in branches:
            branch.path, branch.may_wait = [], how != "raise"
            branch.is_parallel = True
        try:
            await self.run_together(list(map(run, functions, branches)), how)
        finally:
            self.unhandled = set().union(*(branch.unhandled for branch in branches))
        self.path.append([branch.path for branch in branches])

    def catch(self, error):
        self.path.append(f"{type(error).__name__}: {error} ({getattr(error, 'key', None)})")

    def is_odd(self):
        return crc32(repr(self.path).encode()) % 2

    async def begin(self, label):
        self.reached[label] += 1
        return f"{label}.{self.reached[label]}"

    def end(self, key, result):
        self.go_on()
        self.path.append(f"{key}: {result}")

    def go_on(self):
        self.world.fixed |= self.unhandled
        self.unhandled = set()

    def is_retried(self, error):
        """Return whether the job should run again after a failure that has left the handler."""
        return not error.is_final and error.key in self.unhandled - self.world.fixed


def run_without_loop(coroutine):
    """Run a coroutine that never waits, so that one program serves both kinds of handler."""
    assert list(coroutine.__await__()) == []
