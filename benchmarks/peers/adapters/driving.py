"""Command line of every adapter. Standard library only.

    python -m benchmarks.peers.adapters.NAME setup
    python -m benchmarks.peers.adapters.NAME fill COUNT         prints the jobs enqueued a second
    python -m benchmarks.peers.adapters.NAME work
    python -m benchmarks.peers.adapters.NAME produce

``fill`` enqueues one more batch first, which it does not time.

``produce`` answers each line of input with a number. For ``single`` it enqueues jobs one by one
and prints their rate. For ``stamp`` it enqueues a job that records its wait, and prints the time.

The database is the one in ``DATABASE_URL``.
"""

from __future__ import annotations

import os
import sys
import time
from contextlib import AbstractAsyncContextManager
from typing import Protocol

#: Jobs per transaction of a bulk enqueue.
BATCH = 1_000

#: Run as a typical site does, instead of with settings for throughput.
IS_STEADY = "BENCHMARK_STEADY" in os.environ

#: Jobs enqueued before the rate counts.
_WARM_UP = 20

#: How long a turn of single enqueues lasts.
_SECONDS = 0.05


class Adapter(Protocol):
    """A queue with a synchronous interface."""

    def setup(self) -> None:
        """Create the tables."""

    def fill(self, count: int) -> None:
        """Enqueue jobs that do nothing, in batches."""

    def work(self) -> None:
        """Run a worker until terminated."""

    def nothing(self) -> None:
        """Enqueue one job that does nothing, in a transaction of its own."""

    def stamp(self, sent_at: float) -> None:
        """Enqueue one job that records how long it waited."""


class AsyncAdapter(Protocol):
    """A queue with an asynchronous interface; the same actions."""

    def opened(self) -> AbstractAsyncContextManager[object]:
        """Hold connections for producing open."""
        ...

    async def setup(self) -> None: ...

    async def fill(self, count: int) -> None: ...

    async def work(self) -> None: ...

    async def nothing(self) -> None: ...

    async def stamp(self, sent_at: float) -> None: ...


def url() -> str:
    """Return the database URL, in a form that every driver accepts."""
    return os.environ["DATABASE_URL"].replace("postgres://", "postgresql://", 1)


def drive(adapter: Adapter) -> None:
    """Run the action of the command line."""
    match sys.argv[1:]:
        case ["setup"]:
            adapter.setup()
        case ["fill", count]:
            # Connecting and importing would count for more in a small backlog.
            adapter.fill(BATCH)
            began = time.perf_counter()
            adapter.fill(int(count))
            print(int(count) / (time.perf_counter() - began))
        case ["work"]:
            adapter.work()
        case ["produce"]:
            for line in sys.stdin:
                request = _stamp if line.strip() == "stamp" else _single
                print(request(adapter), flush=True)


async def drive_async(adapter: AsyncAdapter) -> None:
    """Run the action of the command line."""
    action, *arguments = sys.argv[1:]
    if action == "work":
        await adapter.work()
        return
    async with adapter.opened():
        match action, *arguments:
            case "setup", *_:
                await adapter.setup()
            case "fill", count:
                await adapter.fill(BATCH)
                began = time.perf_counter()
                await adapter.fill(int(count))
                print(int(count) / (time.perf_counter() - began))
            case "produce", *_:
                for line in sys.stdin:
                    request = _stamp_async if line.strip() == "stamp" else _single_async
                    print(await request(adapter), flush=True)


def _single(adapter: Adapter) -> float:
    for _ in range(_WARM_UP):
        adapter.nothing()
    began, count = time.perf_counter(), 0
    while time.perf_counter() - began < _SECONDS:
        adapter.nothing()
        count += 1
    return count / (time.perf_counter() - began)


async def _single_async(adapter: AsyncAdapter) -> float:
    for _ in range(_WARM_UP):
        await adapter.nothing()
    began, count = time.perf_counter(), 0
    while time.perf_counter() - began < _SECONDS:
        await adapter.nothing()
        count += 1
    return count / (time.perf_counter() - began)


def _stamp(adapter: Adapter) -> float:
    adapter.stamp(sent_at := time.monotonic())
    return sent_at


async def _stamp_async(adapter: AsyncAdapter) -> float:
    await adapter.stamp(sent_at := time.monotonic())
    return sent_at
