"""The interface of the pools that run handlers, and the choice of a pool for each job.

``Pool`` is the interface, ``PoolGroup`` is the worker's handle on all of its pools, and
``Routing`` says which pool runs a job.

An *express* attempt is one that goes ahead of the prefetched ones (claim/by_name.py). A *lost*
attempt is one whose lease this worker no longer holds. A handler's *cleanup* ends the subprocesses
and queries that it has left running, in a thread of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, wait
from datetime import timedelta
from itertools import groupby
from operator import attrgetter
from typing import Final, Protocol

from ...definitions.definition import JobDefinition
from ...definitions.pools import CHILD_POOLS, COMMANDS, PROCESSES, THREADS, choose_pool
from ...definitions.registry import Registry
from ...handler.context import StopReason
from ...handler.timeouts import monotonic
from ...states import SUSPECT_AFTER
from ..attempts import Attempt
from ..monkey_patches import has_green_threads
from ..run.connections.reuse import start_reusing_sessions, stop_reusing_sessions
from ..run.stacks import Snapshot
from ..run.stopping.deadlines import Alarm, DeadlineWatch
from ..run.stopping.sharing import skip_shared_search
from ..watchdog import StallDetector, run_in_thread, running_in_threads
from .gil_watch import GilMonitor
from .threads import ThreadPool

_get_pool_name: Final = attrgetter("pool")

#: Seconds that a stopping worker waits for the programs and queries of one more handler to end.
_NEXT_CLEANUP_WITHIN: Final = 3.0

#: Seconds that it waits for those of all handlers.
_ALL_CLEANUPS_WITHIN: Final = 9.0


class Pool(Protocol):
    """Runs up to ``size`` handlers concurrently and ends their attempts.

    ::

        submit ──> waiting ──> running ──> ended (run/outcomes/end_attempt.py)
                      │
                      └── begin_drain, remove_stalled

    Every submitted attempt is either ended or removed. All methods are thread-safe and
    don't block, unless they say otherwise.
    """

    @property
    def size(self) -> int:
        """The number of slots: how many handlers can run at once."""

    @property
    def is_busy(self) -> bool:
        """Whether any handler is running."""

    def start(self) -> None:
        """Start the pool. Called once, before any other method."""

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Run attempts in this order, as slots become free. An express one goes first."""

    def begin_drain(self) -> list[Attempt]:
        """Start a graceful shutdown: notify the handlers, and return the unstarted attempts."""

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return the attempts that are waiting behind slow handlers.

        Nothing is removed if an attempt has started in the last ``after`` seconds.
        """

    def interrupt(self, attempt: Attempt) -> None:
        """Stop the handler of a cancelled or lost attempt, if this pool is able to.

        The context is already marked as cancelled. It is safe to call this repeatedly, and for an
        attempt that has finished or isn't running here.
        """

    def inspect(self, attempt: Attempt) -> Snapshot:
        """Return the stack and log of an attempt's handler. May block briefly."""

    def force_stop(self, attempt: Attempt) -> None:
        """Kill or abandon the handler of an attempt that has ended. May block for seconds."""

    def stop(self) -> None:
        """Stop the pool's threads or processes. May block briefly.

        Handlers that can be killed are dead when this returns. The others keep running.
        """


class PoolGroup:
    """Forwards each call to the right pool, or to all. A chunk's first attempt represents it."""

    def __init__(
        self,
        pools: Mapping[str, Pool],
        watch: DeadlineWatch,
        force_stop: Callable[[Attempt], None] = lambda attempt: None,
        grace: timedelta = timedelta(0),
    ) -> None:
        self._grace = grace.total_seconds()
        self._pools = pools
        self._force_stop = force_stop
        self._watch = watch
        self._gil = GilMonitor()

    @property
    def is_busy(self) -> bool:
        """Whether a handler is running in any pool."""
        return any(pool.is_busy for pool in self)

    def start(self) -> None:
        """Start all pools."""
        start_reusing_sessions(self._watch)
        for pool in self:
            pool.start()

    def submit(self, attempts: Sequence[Attempt]) -> None:
        """Submit each attempt to its pool, keeping their order."""
        for name, group in groupby(sorted(attempts, key=_get_pool_name), key=_get_pool_name):
            self._pools[name].submit(list(group))

    def begin_drain(self) -> list[Attempt]:
        """Start a graceful shutdown, and return the attempts that haven't started."""
        return [
            member
            for pool in self
            for first in pool.begin_drain()
            for member in first.chunk_members
        ]

    def remove_stalled(self, after: float) -> list[Attempt]:
        """Remove and return the attempts that are waiting behind slow handlers."""
        return [
            member
            for pool in self
            for first in pool.remove_stalled(after)
            for member in first.chunk_members
        ]

    def interrupt(self, attempt: Attempt) -> None:
        """Stop the handler of a cancelled or lost attempt, if its pool is able to.

        A chunk's handler keeps running until all of its jobs are cancelled or lost, or one of them
        is force stopped.
        """
        if attempt.context._stop_reason is StopReason.FORCE_STOP:
            # Cancelling a query needs the network, and the caller has leases to renew.
            run_in_thread(self._force_stop, attempt)
            return
        # The chunk of a job that runs alone is empty, so its handler is always interrupted.
        if any(not member.context._stop_reason for member in attempt.chunk):
            return
        self._pools[attempt.pool].interrupt(attempt.chunk_members[0])
        # A process pool kills the handler itself after the grace period. The others don't.
        if attempt.is_lost and attempt.pool not in CHILD_POOLS:
            self._watch.add(monotonic() + self._grace, Alarm(lambda: self._stop_lost(attempt)))

    def interrupt_within(self, attempt: Attempt, timeout: timedelta) -> None:
        """Like ``interrupt`` for a lost attempt, but force stop it after ``timeout``."""
        self._pools[attempt.pool].interrupt(attempt.chunk_members[0])
        stop_at = monotonic() + timeout.total_seconds()
        self._watch.add(stop_at, Alarm(lambda: self._stop_lost(attempt)))

    def _stop_lost(self, attempt: Attempt) -> None:
        """Force stop a lost attempt that is still running, unless the worker is stopping."""
        # A worker that stops during an outage may still get to record the outcome, so the handler
        # has until the shutdown timeout.
        if not (attempt.has_ended or attempt.context.is_stopping):
            run_in_thread(self._force_stop, attempt)

    def check_gil(self) -> None:
        """Look for handlers whose Python code slows the other threads."""
        if isinstance(threads := self._pools[THREADS], ThreadPool):
            self._gil.check(threads.list_gil_suspects())

    def stall_detector(self, limit: timedelta) -> StallDetector:
        """Return a detector of a hang in the timer thread."""
        return self._watch.stall_detector(limit)

    def inspect(self, attempt: Attempt) -> Snapshot:
        """Return the stack and log of an attempt's handler."""
        return self._pools[attempt.pool].inspect(attempt.chunk_members[0])

    def stop(self, attempts: Sequence[Attempt] = ()) -> None:
        """Stop all pools, the handlers of ``attempts`` that outlast them, and the timer thread."""
        for attempt in attempts:
            # No other job will run, so the cleanup needn't check what other jobs use.
            skip_shared_search(attempt.handler_context)
        for pool in self:
            pool.stop()
        for attempt in attempts:
            if attempt.takes_slot and not attempt.has_ended:
                run_in_thread(self._force_stop, attempt)
        # This includes the cleanup of attempts that have just been abandoned.
        _wait_for_cleanups()
        stop_reusing_sessions()
        self._watch.stop()

    def __iter__(self) -> Iterator[Pool]:
        return iter(self._pools.values())


def _wait_for_cleanups() -> None:
    """Wait as long as cleanups keep finishing.

    A program that a handler started, and that isn't stopped here, runs beside the job's retry.
    """
    deadline = monotonic() + _ALL_CLEANUPS_WITHIN
    while (seconds_left := deadline - monotonic()) > 0:
        timeout = min(seconds_left, _NEXT_CLEANUP_WITHIN)
        finished = wait(running_in_threads.copy(), timeout, FIRST_COMPLETED).done
        if not finished:
            return


def list_needed_pools(registry: Registry, default: str, pools: Collection[str] = ()) -> set[str]:
    """Return the pools that the registered jobs need, plus threads for unknown jobs.

    Scheduled commands need the process pool, unless their own is among the worker's ``pools``.
    """
    return {THREADS} | {_find_suitable_pool(definition, default, pools) for definition in registry}


class Routing:
    """Chooses each job's pool: the declared one, or else the default for its kind of function.

    Args:
        default: The pool for sync handlers that don't declare one.
        pools: The pools that this worker has. Jobs that need any other pool run in threads.
    """

    def __init__(self, registry: Registry, default: str, pools: Collection[str]) -> None:
        self._registry = registry
        self._default = default
        self._pools = pools

    def pool_of(self, job_name: str, *, losses: int = 0) -> str:
        """Return the name of the pool that runs a job. Unknown jobs run in threads.

        ``losses`` counts the processes that died with the job in flight. After too many, the job
        is a suspected poison pill and runs alone in a child process, whatever it declares, so
        that another crash harms no other job.
        """
        if losses >= SUSPECT_AFTER and PROCESSES in self._pools:
            return PROCESSES
        definition = self._registry.find(job_name)
        return THREADS if definition is None else self._choose(definition)

    def pools_of_queues(self, default_queue: str) -> Iterator[tuple[str, str]]:
        """Yield each declared queue with each pool that runs its declared jobs."""
        for definition in self._registry:
            yield definition.queue or default_queue, self._choose(definition)

    def command_only_pools(self) -> set[str]:
        """Return the pools of child processes that only scheduled commands use."""
        command_pools = {self._choose(job) for job in self._registry if job.needs_fresh_process}
        other_pools = {self._choose(job) for job in self._registry if not job.needs_fresh_process}
        return (command_pools - other_pools) & CHILD_POOLS

    def _choose(self, definition: JobDefinition) -> str:
        pool = _find_suitable_pool(definition, self._default, self._pools)
        return pool if pool in self._pools else THREADS


def _find_suitable_pool(definition: JobDefinition, default: str, pools: Collection[str]) -> str:
    pool = choose_pool(definition, default)
    if pool == COMMANDS:
        return COMMANDS if COMMANDS in pools else PROCESSES
    return PROCESSES if _conflicts_with_green_threads(definition) else pool


def _conflicts_with_green_threads(definition: JobDefinition) -> bool:
    """Return whether a job needs a real thread, but gevent or eventlet has patched threads."""
    needs_real_thread = definition.is_async or definition.effective_timeout is not None
    return needs_real_thread and not definition.lifecycle.is_external and has_green_threads()
