"""awa: the best of eight settings tried, finished jobs kept for hours."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from functools import cached_property

import psycopg
import uvloop
from awa import AsyncClient, Job
from awa.bridge import insert_job

from ..probe import note_start
from .driving import BATCH, drive_async, url

#: Finished jobs are deleted when a ring of 16 partitions wraps around: 16 seconds by default.
ROTATE_EVERY_MS = 3_600_000


@dataclass
class Nothing:
    """The arguments of the job that does nothing."""


@dataclass
class Stamp:
    """The arguments of the job that notes how long it waited."""

    sent_at: float


class Awa:
    """Bulk inserts use its own client. Single jobs use its psycopg bridge, which is faster."""

    connection: psycopg.AsyncConnection

    @cached_property
    def client(self) -> AsyncClient:
        """The client that enqueues in bulk."""
        return AsyncClient(url())

    def opened(self) -> AbstractAsyncContextManager[object]:
        """Open a connection."""
        return self._opened()

    @asynccontextmanager
    async def _opened(self) -> AsyncIterator[None]:
        async with await psycopg.AsyncConnection.connect(url(), autocommit=True) as connection:
            self.connection = connection
            yield

    async def setup(self) -> None:
        """Create the tables."""
        client = AsyncClient(url())
        await client.migrate()
        await client.install_queue_storage()

    async def fill(self, count: int) -> None:
        """Enqueue by COPY, in batches."""
        jobs = [Nothing() for _ in range(BATCH)]
        for _ in range(0, count, BATCH):
            await self.client.enqueue_many_copy(jobs)

    async def work(self) -> None:
        """Run the worker."""
        client = AsyncClient(url())

        @client.task(Nothing)
        async def nothing(job: Job[Nothing]) -> None:
            """Do nothing."""

        @client.task(Stamp)
        async def stamp(job: Job[Stamp]) -> None:
            note_start(job.args.sent_at)

        queue = {
            "name": "default",
            "max_workers": 4096,
            "claim_batch_size": 512,
            "deadline_duration_ms": 0,
        }
        await client.start([queue], queue_storage_queue_rotate_interval_ms=ROTATE_EVERY_MS)
        await asyncio.Event().wait()

    async def nothing(self) -> None:
        """Enqueue one."""
        await insert_job(self.connection, Nothing())

    async def stamp(self, sent_at: float) -> None:
        """Enqueue one."""
        await insert_job(self.connection, Stamp(sent_at=sent_at))


if __name__ == "__main__":
    uvloop.run(drive_async(Awa()))
