"""Pools: run handlers with bounded concurrency. Their interface, and which of them runs a job."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Final, Protocol

from ...definitions.definition import JobDefinition
from ...definitions.pools import ASYNC, PROCESSES, THREADS
from ...definitions.registry import Registry
from ...store.finish import AttemptOutcome
from ..attempts import SUSPECT_AFTER, Attempt
from ..run.deadlines import DeadlineWatch

_pool_of: Final = attrgetter("pool")

#: Receives the outcome of an attempt, in any thread. Only the first one of an attempt counts.
Finish = Callable[[Attempt, AttemptOutcome], None]


class Pool(Protocol):
    """Runs handlers, ``size`` at a time, and reports the outcome of each.

    ::

        submit ──> waiting ──> running ──> finish(attempt, outcome)
                      │
                      └── begin_drain, remove_stalled

    An attempt that was submitted is finished once, or removed. All methods may be called in
    any thread, and return at once unless documented otherwise.
    """

    @property
    def size(self) -> int:
        """Handlers that run at a time."""

    @property
    def is_busy(self) -> bool:
        """True while a handler runs."""

    def start(self) -> None:
        """Get ready. Called once, before anything else."""

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Run attempts, in this order, as capacity becomes free."""

    def begin_drain(self) -> list[Attempt]:
        """Begin no further attempt, let handlers know that the worker stops.

        Returns:
            The attempts that have not begun.
        """

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return attempts that wait behind handlers that take long.

        Args:
            after: seconds; nothing is removed if an attempt has begun within them.
        """

    def interrupt(self, attempt: Attempt) -> None:
        """Stop the handler of a cancelled or lost attempt, as far as this pool can.

        Its context is cancelled already. The attempt may not run here, or have ended. May be
        called repeatedly.
        """

    def stop(self) -> None:
        """End the pool's threads or processes.

        Handlers that can be killed are dead when it returns; it may wait a moment for that. Those
        that cannot keep running.
        """


class PoolGroup:
    """Hands each attempt to the pool that it names; of a chunk, the first for all.

    Args:
        pools: by name.
        watch: expires the timeouts of their handlers; it ends with them.
    """

    def __init__(self, pools: Mapping[str, Pool], watch: DeadlineWatch) -> None:
        self._pools = pools
        self._watch = watch

    @property
    def is_busy(self) -> bool:
        """True while a handler runs in any pool."""
        return any(pool.is_busy for pool in self)

    def start(self) -> None:
        """Get ready. Called once, before anything else."""
        for pool in self:
            pool.start()

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Run attempts, those of each pool in this order."""
        for name, group in groupby(sorted(attempts, key=_pool_of), key=_pool_of):
            self._pools[name].submit(list(group))

    def begin_drain(self) -> list[Attempt]:
        """Begin no further attempt; return those that have not begun. See ``Pool``."""
        return [one for pool in self for first in pool.begin_drain() for one in first.together]

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return attempts that wait behind handlers that take long; see ``Pool``."""
        return [
            one for pool in self for first in pool.remove_stalled(after) for one in first.together
        ]

    def interrupt(self, attempt: Attempt) -> None:
        """Stop the handler of a cancelled or lost attempt, as far as its pool can.

        The handler of a chunk goes on for the other jobs, until none of them is wanted.
        """
        if all(one.context.is_cancelled for one in attempt.chunk):
            self._pools[attempt.pool].interrupt(attempt.together[0])

    def stop(self) -> None:
        """End the threads and processes of all pools."""
        for pool in self:
            pool.stop()
        self._watch.stop()

    def __iter__(self) -> Iterator[Pool]:
        return iter(self._pools.values())


def pools_wanted(registry: Registry, default: str) -> set[str]:
    """Return the pools that the definitions need, and threads, for jobs of unknown definitions.

    Args:
        registry: of definitions.
        default: pool of handlers defined with ``def`` that declare none.
    """
    return {THREADS} | {_suits(definition, default) for definition in registry}


class Routing:
    """Chooses a pool for each job: the declared one, or the one that suits its function.

    Args:
        registry: of definitions.
        default: pool of handlers defined with ``def`` that declare none.
        pools: those that the worker has. Jobs of any other one run in threads.
    """

    def __init__(self, registry: Registry, default: str, pools: Collection[str]) -> None:
        self._registry = registry
        self._default = default
        self._pools = pools

    def pool_of(self, job_name: str, *, losses: int = 0) -> str:
        """Return the name of the pool that runs a job; threads for an unknown job.

        A suspect runs alone in a child process, whatever it declares: if it kills that one too, it
        harms no other job.

        Args:
            job_name: of its definition.
            losses: number of processes that were lost with the job in flight.
        """
        if losses >= SUSPECT_AFTER and PROCESSES in self._pools:
            return PROCESSES
        definition = self._registry.find(job_name)
        return THREADS if definition is None else self._choose(definition)

    def pools_of_queues(self, default_queue: str) -> Iterator[tuple[str, str]]:
        """Yield each declared queue with each pool that runs its declared jobs."""
        for definition in self._registry:
            yield definition.queue or default_queue, self._choose(definition)

    def _choose(self, definition: JobDefinition) -> str:
        wanted = _suits(definition, self._default)
        return wanted if wanted in self._pools else THREADS


def _suits(definition: JobDefinition, default: str) -> str:
    if definition.chunk is not None and default == PROCESSES:
        # Processes get one job at a time.
        default = THREADS
    return definition.pool or (ASYNC if definition.is_async else default)
