"""Worker options: queues, concurrency, pools; and the number of connections they need."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ..conf import PgJobsSettings, get_shards
from ..definitions.pools import ASYNC, PROCESSES, THREADS
from ..definitions.registry import Registry
from .pools.pool import pools_wanted

#: Connections of claimer, finisher and heartbeat. A listener has one more.
_OWN: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerOptions:
    """Options of one worker process.

    Attributes:
        queues: weight of each queue to serve; None for every queue there is.
        is_strict: serve the queues strictly in the order given.
        concurrency: handlers to run at a time in threads.
        async_concurrency: handlers to run at a time in the event loop.
        settings: of the project.
        pool: of handlers defined with ``def`` that declare none.
        process_concurrency: handlers to run at a time in processes; None for the number of
            processors.
        until_empty: stop when no job is left that could run now.
        shards: aliases of those to serve; none for all.
        steals: take jobs of the other shards, too, while these have none.
    """

    queues: Mapping[str, int] | None
    is_strict: bool
    concurrency: int
    async_concurrency: int
    settings: PgJobsSettings
    pool: str = THREADS
    process_concurrency: int | None = None
    until_empty: bool = False
    shards: Sequence[str] = ()
    steals: bool = False

    @property
    def stolen_from(self) -> list[str]:
        """Aliases of the shards that get only the places which its own leave."""
        return [alias for alias in get_shards() if self.steals and alias not in self.shards]

    @property
    def served(self) -> list[PgJobsSettings]:
        """The settings, once with each database from which it claims."""
        if not self.settings.shards:
            return [self.settings]
        shards = get_shards()
        return [
            replace(
                self.settings,
                database=alias,
                listen_database=shards[alias].settings.listen_database,
            )
            for alias in dict.fromkeys([*(self.shards or shards), *self.stolen_from])
        ]

    @property
    def sizes(self) -> dict[str, int]:
        """Handlers to run at a time, of each pool."""
        return {
            THREADS: self.concurrency,
            ASYNC: self.async_concurrency,
            PROCESSES: self.process_concurrency
            or self.settings.process_concurrency
            or available_processors(),
        }


def connections_needed(options: WorkerOptions, registry: Registry, *, maintains: bool) -> int:
    """Return how many connections a worker has at most.

    Its own are always open; each thread or process that runs handlers may have one of Django's, if
    handlers use one database. See docs/how-to/run-in-production.md.

    Args:
        options: of the worker.
        registry: the definitions it runs.
        maintains: maintenance runs in its process.
    """
    users = {
        THREADS: options.sizes[THREADS],
        PROCESSES: options.sizes[PROCESSES],
        ASYNC: options.settings.async_threads,
    }
    wanted = pools_wanted(registry, options.pool)
    own = _OWN + options.settings.listen + maintains
    return own + sum(users[pool] for pool in wanted)


def available_processors() -> int:
    """Return how many processors this process may use."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1
