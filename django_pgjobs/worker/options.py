"""Worker options: queues, concurrency and pools, and the number of connections they need."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from math import ceil
from pathlib import Path
from typing import Final

from ..conf import PgJobsSettings, get_shards
from ..definitions.definition import queue_problems
from ..definitions.pools import (
    ASYNC,
    CHILD_POOLS,
    COMMANDS,
    PROCESSES,
    THREADS,
    count_spare_threads,
    count_threads,
)
from ..definitions.registry import Registry
from ..parsing import parse_list, short_repr
from ..store.connections.backends import read_pool_sizes
from .extensions import find_extension
from .pools.pool import pools_wanted

#: The weight of a queue that was not given one, and the highest that can be given.
DEFAULT_WEIGHT: Final = 1
MAX_WEIGHT: Final = 1000

#: How many scheduled commands may run at once, however few CPUs there are. It is low because each
#: takes the memory of the whole project.
COMMAND_CONCURRENCY: Final = 4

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
        command_concurrency: The size of the pool for scheduled commands. See ``sizes``.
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
    command_concurrency: int | None = None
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

    def count_spare_threads(self, registry: Registry) -> int:
        """Return the number of threads beyond ``concurrency``."""
        pools = read_pool_sizes().values()
        return count_spare_threads(
            self.settings, pools, registry, is_default=self.is_concurrency_default
        )

    def count_threads(self, registry: Registry) -> int:
        """Return how many threads of the worker's own process may hold a Django connection."""
        threads = self.concurrency + self.count_spare_threads(registry)
        return count_threads(self.settings, registry, threads)

    @property
    def sizes(self) -> dict[str, int]:
        """The concurrency of each pool, without spare threads.

        A chosen number of processes is a maximum, so scheduled commands then share that pool.
        """
        processes = self.process_concurrency or self.settings.process_concurrency
        commands = self.command_concurrency
        if not processes:
            processes = available_cpus(follows_limit=self.settings.follow_cpu_limit)
            commands = commands or max(processes, COMMAND_CONCURRENCY)
        sizes = {THREADS: self.concurrency, ASYNC: self.async_concurrency, PROCESSES: processes}
        if commands and self.settings.isolate_commands:
            sizes[COMMANDS] = commands
        return sizes


def parse_queues(text: str) -> dict[str, int]:
    """Parse ``critical=5,default=3,bulk`` into weights. Raise ValueError if it is invalid."""
    weights: dict[str, int] = {}
    for part in parse_list(re.sub(r"\s*=\s*", "=", text), spaces=True) or [""]:
        name, equals, weight = part.partition("=")
        for problem in queue_problems(name):
            advice = " To serve all queues, omit --queues." if "*" in name else ""
            raise ValueError(problem + advice)
        if name in weights:
            raise ValueError(f"The queue {name!r} is listed twice in {short_repr(text)}.")
        if equals and not (
            weight.isascii() and weight.isdigit() and 1 <= int(weight) <= MAX_WEIGHT
        ):
            raise ValueError(
                f"The weight of queue {name!r} must be a whole number from 1 to {MAX_WEIGHT}, "
                f"not {short_repr(weight)}."
            )
        weights[name] = int(weight) if equals else DEFAULT_WEIGHT
    return weights


def connections_needed(options: WorkerOptions, registry: Registry, *, maintains: bool) -> int:
    """Return the number of connections to allow for a worker.

    One that ``maintains`` may become the leader, which takes another. Each handler thread or
    process may add a Django connection, assuming that handlers use one database.
    """
    per_child = 1
    if extension := find_extension(registry):
        options, per_child = extension.adapt(options), 1 + extension.connections_per_child
    sizes = options.sizes
    wanted = pools_wanted(registry, options.pool, sizes)
    children = per_child * sum(sizes[pool] for pool in wanted & CHILD_POOLS)
    listens_apart = bool(options.settings.listen and options.settings.listen_database)
    own = _OWN + _OCCASIONAL + listens_apart + maintains
    return own + options.count_threads(registry) + children


# How many CPUs a worker may use: those of the machine, or its container's share of them.
#
# A CPU limit is a quota of the process's control group (cgroup), which ``os.cpu_count()`` ignores.


def available_cpus(*, follows_limit: bool, root: Path = Path("/")) -> int:
    """Return how many CPUs this process may use. ``root`` contains ``proc`` and ``sys``."""
    cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    limits = map(_read_limit, _cgroups(root)) if follows_limit else ()
    return min([cpus or 1, *filter(None, limits)])


def _cgroups(root: Path) -> Iterator[Path]:
    """Yield the folders of this process's cgroup and its ancestors, whose limits apply too.

    Only the top one may exist, because a container can have its own cgroup mounted there.
    """
    with suppress(OSError, ValueError):
        for line in (root / "proc/self/cgroup").read_text(encoding="utf-8").splitlines():
            _, controllers, name = line.split(":", 2)
            # Version 2 has one hierarchy, without a name.
            if not controllers or "cpu" in controllers.split(","):
                mount = root / "sys/fs/cgroup" / ("cpu" if controllers else "")
                own = Path(name.lstrip("/"))
                yield from (mount / group for group in (own, *own.parents))


def _read_limit(cgroup: Path) -> int | None:
    """Return a cgroup's limit, rounded up to whole CPUs. Without one, the quota is max or -1."""
    for files in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):
        with suppress(OSError, ValueError):
            text = " ".join((cgroup / name).read_text(encoding="ascii") for name in files)
            quota, period = map(int, text.split())
            return ceil(quota / period) if quota > 0 else None
    return None
