"""Worker options: queues, concurrency and pools, and the number of connections they need."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ..conf import PgJobsSettings, get_shards
from ..definitions.pools import ASYNC, PROCESSES, THREADS
from ..definitions.registry import Registry
from .capacity import SPARE
from .cpus import available_cpus
from .extensions import find_extension
from .pools.pool import pools_wanted

#: The connections of the claimer, finisher and heartbeat.
_OWN: Final = 3

#: For checkups, for questions about a handler's connection, and for rebuilding an index.
_OCCASIONAL: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerOptions:
    """The options of one worker process.

    Attributes:
        queues: The weight of each queue to serve, or None to serve all queues.
        is_strict: Serve the queues strictly in the given order.
        concurrency: The size of the thread pool.
        is_concurrency_default: Neither a flag nor a setting has chosen that size.
        async_concurrency: The number of handlers that run concurrently in the event loop.
        pool: The pool for synchronous handlers that do not declare one.
        process_concurrency: The size of the process pool. Defaults to the number of CPUs.
        until_empty: Stop when no job is left that could run now.
        shards: The aliases of the shards to serve. Defaults to all.
        steals: Also take jobs from other shards while these have none.
    """

    queues: Mapping[str, int] | None
    is_strict: bool
    concurrency: int
    async_concurrency: int
    settings: PgJobsSettings
    is_concurrency_default: bool = False
    pool: str = THREADS
    process_concurrency: int | None = None
    until_empty: bool = False
    shards: Sequence[str] = ()
    steals: bool = False

    @property
    def stolen_from(self) -> list[str]:
        """The aliases of the shards that only get the slots the worker's own leave unused."""
        return [alias for alias in get_shards() if self.steals and alias not in self.shards]

    @property
    def served(self) -> list[PgJobsSettings]:
        """One copy of the settings for each database that the worker claims from."""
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
    def spare_threads(self) -> int:
        """The threads beyond ``concurrency``. A concurrency that was chosen is a maximum."""
        return int(self.settings.fair_names and self.is_concurrency_default)

    @property
    def sizes(self) -> dict[str, int]:
        """The concurrency of each pool."""
        return {
            THREADS: self.concurrency,
            ASYNC: self.async_concurrency,
            PROCESSES: self.process_concurrency
            or self.settings.process_concurrency
            or available_cpus(follows_limit=self.settings.follow_cpu_limit),
            **({SPARE: self.spare_threads} if self.spare_threads else {}),
        }


def connections_needed(options: WorkerOptions, registry: Registry, *, maintains: bool) -> int:
    """Return the number of connections to allow for a worker.

    One that ``maintains`` may become the leader, which takes another. Each handler thread or
    process may add a Django connection, assuming that handlers use one database.
    """
    per_child = 1
    if extension := find_extension(registry):
        options, per_child = extension.adapt(options), 1 + extension.connections_per_child
    users = {
        THREADS: options.sizes[THREADS] + options.spare_threads,
        PROCESSES: options.sizes[PROCESSES] * per_child,
        ASYNC: options.settings.async_threads,
    }
    wanted = pools_wanted(registry, options.pool)
    listens_apart = bool(options.settings.listen and options.settings.listen_database)
    own = _OWN + _OCCASIONAL + listens_apart + maintains
    return own + sum(users[pool] for pool in wanted)
