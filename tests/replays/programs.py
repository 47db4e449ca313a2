"""Draw small workflows as Python source, and shrink them. Their ``run`` is a ``Script``."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property, partial
from itertools import count
from random import Random
from textwrap import indent

from tests.replays.script import Declined, Failure, Offline


@dataclass(frozen=True)
class Statement:
    """Source code with a ``{}`` for each of its blocks, which are tuples of statements."""

    template: str
    blocks: tuple = ()


@dataclass(frozen=True)
class Program:
    body: tuple
    is_async: bool

    @cached_property
    def source(self):
        kind = "an async" if self.is_async else "a synchronous"
        return f"async def program(run):  # in {kind} handler\n{render(self.body)}"

    @cached_property
    def function(self):
        names = {error.__name__: error for error in (Failure, Declined, Offline)}
        exec(self.source, names)  # noqa: S102 - generated in this module
        return names["program"]

    def smaller(self):
        return (replace(self, body=body) for body in shrink(self.body))


def render(block):
    lines = [one.template.format(*map(render, one.blocks)) for one in block]
    return indent("\n".join(lines) or "pass", "    ")


def shrink(block):
    """Yield the block with one statement removed, replaced by a part of it, or shrunk."""
    for position, statement in enumerate(block):
        before, after, blocks = block[:position], block[position + 1 :], statement.blocks
        for part in ((), *blocks):
            yield (*before, *part, *after)
        for number, part in enumerate(blocks):
            for smaller in shrink(part):
                changed = (*blocks[:number], smaller, *blocks[number + 1 :])
                yield (*before, replace(statement, blocks=changed), *after)


def draw_program(seed, number, *, has_full_api=True):
    """Without the full API, a program uses no step retries, dates, streams or batches."""
    author = Author(Random(f"{seed}/{number}"), has_full_api)
    return Program(author.block(2) + author.block(1), author.is_async)


class Author:
    def __init__(self, random, has_full_api):
        self.choose = random.choice
        # Variants are drawn separately, so that a new one leaves each program its structure.
        self.vary = partial(Random(str(random.getstate())).choice, [False, True, True])
        self.has_full_api = has_full_api
        self.is_async = self.choose([False, True])
        self.numbers = count(1)

    def block(self, depth):
        return tuple(self.statement(depth) for _ in range(self.choose([1, 1, 2])))

    def statement(self, depth):
        if depth == 0 or self.choose([True, False, False]):
            return self.choose([self.step, self.step, self.wait])()
        kinds = [self.try_except, self.try_except, self.try_finally, self.branch, self.loop]
        if self.is_async:
            kinds += [self.gather_steps, self.gather_blocks, self.gather_blocks]
        return self.choose(kinds)(depth - 1)

    def call(self, method, **options):
        keywords = "".join(f", {name}={value!r}" for name, value in options.items() if value)
        return Statement(f"await run.{method}('{method}{next(self.numbers)}'{keywords})")

    def step(self, failures=(0, 0, 0, 1)):
        fails = self.choose(failures)
        return self.call(
            "step",
            atomic=self.choose([False, True]),
            fails=fails,
            offline=fails and self.choose([False, False, True]),
            max_attempts=fails and self.has_full_api and self.choose([0, 0, 2]),
        )

    def wait(self):
        method = self.choose(["sleep", "sleep", "receive", "receive", "child"])
        if method == "child":
            dies, in_batch = self.choose([False, True]), self.has_full_api and self.vary()
            return self.call(method, dies=dies, in_batch=in_batch)
        until = self.choose(["duration", "time left", *["date"] * self.has_full_api])
        if method == "sleep":
            return self.call(method, until=until)
        stream = self.has_full_api and self.choose([False, True])
        sent = self.choose(["early", "late", "never"])
        return self.call(method, until=until, sent=sent, stream=stream)

    def risky_block(self, depth):
        if self.is_async and self.choose([False, True]):
            return (self.gather_steps(depth),)
        failing, other = self.step([1, 2]), self.statement(depth)
        return self.choose([(failing,), (other, failing), (other,)])

    def try_except(self, depth):
        caught = self.choose(["Declined", "Failure", "Exception"])
        template = f"try:\n{{}}\nexcept {caught} as error:\n    run.catch(error)\n{{}}"
        ending = self.choose(["", "", "", "\n    raise"])
        recovery = self.choose([(), self.block(0), self.block(depth)])
        return Statement(template + ending, (self.risky_block(depth), recovery))

    def try_finally(self, depth):
        return Statement("try:\n{}\nfinally:\n{}", (self.risky_block(depth), self.block(0)))

    def branch(self, depth):
        return Statement("if run.is_odd():\n{}\nelse:\n{}", (self.block(depth), self.block(depth)))

    def loop(self, depth):
        return Statement("for _ in range(2):\n{}", (self.block(depth),))

    def gather_steps(self, depth):
        # No waits: after a failure, asyncio lets the other branch race with the handler.
        has_retries = self.has_full_api and self.choose([False, True])

        def branch(offline):
            first = self.call("step", slow=not offline)
            tries = has_retries and self.choose([1, 2])
            fails = self.choose([0, 1, 1, 2])
            last = self.call("step", atomic=True, fails=fails, offline=offline, max_attempts=tries)
            return self.choose([(last,), (first, last), (first, last)])

        return self.gather([branch(offline=False), branch(offline=True)], "raise")

    def gather_blocks(self, depth):
        how = self.choose(["catch", "task group", "return exceptions"])
        if how == "return exceptions" and self.has_full_api and self.vary():
            how = "check results"
        return self.gather([self.block(depth), self.block(depth)], how)

    def gather(self, blocks, how):
        branches = "async def left(run):\n{}\nasync def right(run):\n{}\n"
        return Statement(f"{branches}await run.gather(left, right, how={how!r})", tuple(blocks))
