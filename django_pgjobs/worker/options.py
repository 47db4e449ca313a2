"""Worker options: queues, concurrency and pools, and the number of connections they need.

*Spare* threads are a few threads beyond the thread pool, for jobs that would otherwise wait behind
a full pool of other jobs (claim/by_name.py). With ``FOLLOW_MEMORY_LIMIT``, a pool whose size
nobody has chosen *shrinks* to fit the available memory. Default numbers of threads also fit
Django's connection pool, where a job would otherwise time out waiting for a connection.

The *available* CPUs and memory are the machine's, or a container's share of them. A container's
limits belong to the process's control group (cgroup), which ``os`` ignores.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from math import ceil
from pathlib import Path
from typing import Final

from ..conf import PgJobsSettings, get_shards, is_set
from ..definitions.definition import queue_problems
from ..definitions.pools import (
    ASYNC,
    CHILD_POOLS,
    COMMANDS,
    PROCESSES,
    THREADS,
    count_spare_threads,
    count_threads,
    fit_threads,
)
from ..definitions.registry import Registry
from ..parsing import parse_list, short_repr
from ..store.connections.backends import read_pool_sizes
from .extensions import find_extension
from .pools.pool import list_needed_pools

#: The weight of a queue that was not given one, and the highest that can be given.
DEFAULT_WEIGHT: Final = 1
MAX_WEIGHT: Final = 1000

#: How many scheduled commands may run at once, however few CPUs there are. It is low because each
#: takes the memory of the whole project.
COMMAND_CONCURRENCY: Final = 4

#: The memory to allow for each thread: enough to resize a 12-megapixel photo, and a share of the
#: worker's own size. That makes three threads in 512 MB, and the usual number from 1,600 MB.
_BYTES_PER_THREAD: Final = 160 * 2**20
_USUAL_THREADS: Final = 10

#: The connections of the claimer, finisher and heartbeat.
_SERVICE_CONNECTIONS: Final = 3

#: One more connection serves checkups, queries about a handler's connection, and index rebuilds.
_OCCASIONAL_CONNECTIONS: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerOptions:
    """The options of one worker process.

    Attributes:
        queues: The weight of each queue to serve, or None to serve all queues.
        excluded_queues: The queues to leave out when it serves all.
        is_strict: Serve the queues strictly in the given order.
        concurrency: The size of the thread pool, unless it has to shrink. See ``sizes``.
        is_concurrency_default: Neither a flag nor a setting has chosen that size.
        is_embedded_default: That size is the default of a worker in a web process.
        async_concurrency: The number of handlers that run concurrently in the event loop.
        pool: The pool for synchronous handlers that do not declare one.
        process_concurrency: The size of the process pool. Defaults to the number of CPUs.
        command_concurrency: The size of the pool for scheduled commands. See ``sizes``.
        until_empty: Stop when no job is left that could run now.
        shards: The aliases of the shards to serve. Defaults to all.
        steals: Also take jobs from other shards while these have none.
        memory_bytes: The memory that pools shrink to fit, or None to ignore it.
        chosen_pools: The in-process pools that were given a size, and so don't shrink.
        prints_every_success: Don't limit the lines of our stderr handler.
    """

    queues: Mapping[str, int] | None
    is_strict: bool
    concurrency: int
    async_concurrency: int
    settings: PgJobsSettings
    excluded_queues: Sequence[str] = ()
    is_concurrency_default: bool = False
    is_embedded_default: bool = False
    pool: str = THREADS
    process_concurrency: int | None = None
    command_concurrency: int | None = None
    until_empty: bool = False
    shards: Sequence[str] = ()
    steals: bool = False
    memory_bytes: int | None = None
    chosen_pools: Sequence[str] = ()
    prints_every_success: bool = False

    @property
    def shards_to_steal_from(self) -> list[str]:
        """The aliases of the shards to steal from. They get only the slots that are left over."""
        return [alias for alias in get_shards() if self.steals and alias not in self.shards]

    @property
    def served(self) -> list[PgJobsSettings]:
        """One copy of the settings for each database that the worker claims from."""
        if not self.settings.shards:
            return [self.settings]
        shards = get_shards()
        own_aliases = self.shards or shards
        return [
            replace(
                self.settings,
                database=alias,
                listen_database=shards[alias].settings.listen_database,
            )
            for alias in dict.fromkeys([*own_aliases, *self.shards_to_steal_from])
        ]

    def fit_connection_pools(self, registry: Registry) -> WorkerOptions:
        """Return the options with no more default threads than Django's pools have connections."""
        pool_sizes = read_pool_sizes().values()
        if not pool_sizes:
            return self
        # A worker in a web process leaves a connection for requests.
        connections = min(pool_sizes) - (1 if self.is_embedded_default else 0)
        wanted = self.sizes[THREADS]
        threads, loop_threads = fit_threads(
            connections,
            wanted,
            count_threads(self.settings, registry, 0),
            is_default=self.is_concurrency_default or self.is_embedded_default,
            is_loop_default=not is_set("ASYNC_THREADS"),
        )
        return replace(
            self,
            concurrency=threads if threads < wanted else self.concurrency,
            settings=replace(
                self.settings, async_threads=loop_threads or self.settings.async_threads
            ),
        )

    def count_spare_threads(self, registry: Registry) -> int:
        """Return the number of threads beyond the size of the thread pool."""
        if self.is_embedded_default:
            return self._count_embedded_spare_threads(registry)
        shrunk = self.shrunk_sizes.get(THREADS)
        settings = replace(self.settings, concurrency=shrunk) if shrunk else self.settings
        pools = read_pool_sizes().values()
        spare = count_spare_threads(
            settings, pools, registry, is_default=self.is_concurrency_default
        )
        # A spare thread may get a job that needs as much memory as the others.
        return min(spare, 1) if shrunk else spare

    def _count_embedded_spare_threads(self, registry: Registry) -> int:
        """Allow one spare thread, unless it would exceed ``CONCURRENCY``.

        It also must leave a connection in Django's connection pool for requests.
        """
        threads = self.sizes[THREADS]
        spare = count_spare_threads(
            replace(self.settings, concurrency=threads),
            [size - 1 for size in read_pool_sizes().values()],
            registry,
            is_default=threads < self.settings.concurrency,
        )
        return min(spare, 1)

    def count_threads(self, registry: Registry) -> int:
        """Return how many threads of the worker's own process may hold a Django connection."""
        fitted = self.fit_connection_pools(registry)
        threads = fitted.sizes[THREADS] + fitted.count_spare_threads(registry)
        return count_threads(fitted.settings, registry, threads)

    @property
    def sizes(self) -> dict[str, int]:
        """The concurrency of each pool, without spare threads."""
        return self._full_sizes | self.shrunk_sizes

    @property
    def shrunk_sizes(self) -> dict[str, int]:
        """The concurrency of those pools whose default size is too large for the memory."""
        if self.memory_bytes is None:
            return {}
        fixed_pools = set(self.chosen_pools)
        if self.process_concurrency:
            fixed_pools.add(PROCESSES)
        if self.settings.process_concurrency:
            fixed_pools |= CHILD_POOLS
        full_sizes = self._full_sizes
        return {
            pool: size
            for pool, size in _fit_pools_to_memory(self.memory_bytes).items()
            if pool not in fixed_pools and size < full_sizes.get(pool, 0)
        }

    @property
    def _full_sizes(self) -> dict[str, int]:
        """The concurrency of each pool before any of them shrinks."""
        # Scheduled commands get a pool of their own by default, but not if the number of processes
        # was chosen. That number is a maximum, so commands then share the process pool.
        processes = self.process_concurrency or self.settings.process_concurrency
        commands = self.command_concurrency
        if not processes:
            processes = available_cpus()
            commands = commands or max(processes, COMMAND_CONCURRENCY)
        sizes = {THREADS: self.concurrency, ASYNC: self.async_concurrency, PROCESSES: processes}
        if commands:
            sizes[COMMANDS] = commands
        return sizes


def parse_queues(text: str) -> dict[str, int]:
    """Parse ``critical=5,default=3,bulk`` into weights. Raise ValueError if it is invalid."""
    weights: dict[str, int] = {}
    for part in parse_list(re.sub(r"\s*=\s*", "=", text), spaces=True) or [""]:
        name, equals, weight = part.partition("=")
        if problems := queue_problems(name):
            advice = " To serve all queues, omit --queues. To skip some, use --exclude-queues."
            if "*" in name:
                raise ValueError(problems[0] + advice)
            raise ValueError(problems[0])
        if name in weights:
            raise ValueError(f"The queue {name!r} is listed twice in {short_repr(text)}.")
        is_number = weight.isascii() and weight.isdigit()
        if equals and not (is_number and 1 <= int(weight) <= MAX_WEIGHT):
            raise ValueError(
                f"The weight of queue {name!r} must be a whole number from 1 to {MAX_WEIGHT}, "
                f"not {short_repr(weight)}."
            )
        weights[name] = int(weight) if equals else DEFAULT_WEIGHT
    return weights


def parse_queue_names(value: object) -> list[str]:
    """Parse ``video,bulk`` or a list of names. Raise ValueError if it is invalid."""
    names = parse_list(value, spaces=True)
    for name in names:
        if problems := queue_problems(name):
            raise ValueError(problems[0])
    return names


def connections_needed(options: WorkerOptions, registry: Registry, *, maintains: bool) -> int:
    """Return the number of connections to allow for a worker.

    A worker that ``maintains`` may become the leader, which takes another connection. Each handler
    thread or process may add a Django connection, assuming that handlers use one database.
    """
    per_child = 1
    options = options.fit_connection_pools(registry)
    if extension := find_extension(registry):
        options = extension.adapt(options)
        per_child += extension.connections_per_child
    sizes = options.sizes
    used_pools = list_needed_pools(registry, options.pool, sizes)
    children = per_child * sum(sizes[pool] for pool in used_pools & CHILD_POOLS)
    worker_connections = _SERVICE_CONNECTIONS + _OCCASIONAL_CONNECTIONS
    if options.settings.listen and options.settings.listen_database:
        worker_connections += 1
    if maintains:
        worker_connections += 1
    return worker_connections + options.count_threads(registry) + children


def find_memory_per_worker(settings: PgJobsSettings, workers: int = 1) -> int | None:
    """Return the bytes that each of several workers may use, for sizing its pools.

    Return None if ``FOLLOW_MEMORY_LIMIT`` is off, or if the available memory is unknown.
    """
    memory = available_memory() if settings.follow_memory_limit else None
    return None if memory is None else memory // workers


def _fit_pools_to_memory(memory_bytes: int) -> dict[str, int]:
    """Return the largest default size of each pool, or nothing if ten threads fit."""
    threads = max(1, memory_bytes // _BYTES_PER_THREAD)
    if threads >= _USUAL_THREADS:
        return {}
    # A process also loads the whole project, and an async handler mostly waits.
    processes = ceil(threads / 2)
    return {THREADS: threads, ASYNC: 10 * threads, PROCESSES: processes, COMMANDS: processes}


def available_cpus(root: Path = Path("/")) -> int:
    """Return how many CPUs this process may use. ``root`` contains ``proc`` and ``sys``."""
    cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    limits = map(_read_cpu_limit, _cgroups(root, "cpu"))
    return min([cpus or 1, *filter(None, limits)])


def available_memory(root: Path = Path("/")) -> int | None:
    """Return how many bytes this process may use, or None if the system doesn't say."""
    limits = [_read_machine_memory(), *map(_read_memory_limit, _cgroups(root, "memory"))]
    return min((limit for limit in limits if limit > 0), default=None)


def _cgroups(root: Path, controller: str) -> Iterator[Path]:
    """Yield the folders of this process's cgroup and its ancestors, whose limits apply too.

    Only the top one may exist, because a container can have its own cgroup mounted there.
    """
    with suppress(OSError, ValueError):
        for line in (root / "proc/self/cgroup").read_text(encoding="utf-8").splitlines():
            _, controllers, name = line.split(":", 2)
            # Version 2 has one hierarchy, without a name.
            if not controllers or controller in controllers.split(","):
                mount = root / "sys/fs/cgroup" / (controller if controllers else "")
                cgroup = Path(name.lstrip("/"))
                yield from (mount / group for group in (cgroup, *cgroup.parents))


def _read_cpu_limit(cgroup: Path) -> int | None:
    """Return a cgroup's limit, rounded up to whole CPUs, or None if it has none."""
    # The files of cgroup version 2, then of version 1. Without a limit, the quota is "max" or -1.
    for files in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):
        with suppress(OSError, ValueError):
            text = " ".join((cgroup / name).read_text(encoding="ascii") for name in files)
            quota, period = map(int, text.split())
            return ceil(quota / period) if quota > 0 else None
    return None


def _read_memory_limit(cgroup: Path) -> int:
    """Return a cgroup's limit in bytes, or 0 if it can't be read."""
    # Without a limit, version 2 has "max", which gives 0, and version 1 has a huge number.
    for name in ("memory.max", "memory.limit_in_bytes"):
        with suppress(OSError, ValueError):
            return int((cgroup / name).read_text(encoding="ascii"))
    return 0


def _read_machine_memory() -> int:
    # Windows has no sysconf().
    with suppress(AttributeError, OSError, ValueError):
        return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return 0
