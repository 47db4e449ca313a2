"""Build a worker's pools: threads, processes and the event loop.

An *execution* (run/execution.py) is what a pool calls to run one attempt. The ``DeadlineWatch`` is
the timer thread that all pools share. Besides the three main pools, a worker may have a few
*spare* threads (claim/by_name.py), and a separate process pool for scheduled *commands*.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from random import Random

from ...conf import PgJobsSettings
from ...definitions.pools import ASYNC, COMMANDS, PROCESSES, THREADS
from ...definitions.registry import Registry
from ...exceptions import JobInterrupted
from ...handler.timeouts import monotonic
from ...store.execute import WorkerId
from ..attempts import Attempt
from ..capacity import SPARE, PoolLoad
from ..run.execution import AsyncExecution, Execution
from ..run.executors import cancel_queued_calls
from ..run.handler_call import async_chain, sync_chain
from ..run.outcomes.end_attempt import end_from_outside
from ..run.outcomes.reporting import log
from ..run.stopping.deadlines import Alarm, DeadlineWatch
from ..run.stopping.leftovers import ending_leftovers_after
from ..watchdog import run_in_thread
from .loop import LoopPool
from .orm_threads import ClosingExecutor
from .pool import Pool, PoolGroup
from .process_runner import ProcessOptions
from .processes import ProcessPool
from .stuck_handlers import StuckHandlers, Unkillable
from .threads import ThreadPool


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolDependencies:
    """The parts of a worker that its pools use.

    Attributes:
        random: The source of jitter.
        on_stuck_threads: Called when too many abandoned handlers or calls keep running.
        on_stuck_loop: Called when the event loop has died or stays blocked.
        on_exhaustion: Called when a handler in the worker's own process raises MemoryError.
        may_start: Backpressure. Waits up to the given seconds, and returns whether another
            handler may start. See finish/reports.py.
    """

    settings: PgJobsSettings
    registry: Registry
    worker_id: WorkerId
    random: Random
    on_stuck_threads: Callable[[], None]
    on_stuck_loop: Callable[[], None]
    on_exhaustion: Callable[[], None]
    may_start: Callable[[float], bool]


def build_pools(loads: Mapping[str, PoolLoad], dependencies: PoolDependencies) -> PoolGroup:
    """Build a pool for each of ``loads``, by name. Only threads and processes are required."""
    watch = DeadlineWatch()
    # StuckHandlers and the pools need each other, so it gets this dict before that is filled.
    unkillable: dict[str, Unkillable] = {}
    stuck = StuckHandlers(unkillable, dependencies.on_stuck_threads, dependencies.on_stuck_loop)
    pools: dict[str, Pool] = {}
    for name in loads.keys() & {THREADS, SPARE}:
        threads = thread_pool(loads[name], dependencies, watch, stuck.abandon_overdue)
        pools[name] = threads
        unkillable[name] = threads
    # Pools stop in this order, and commands must not keep running while idle processes exit.
    if COMMANDS in loads:
        pools[COMMANDS] = _build_process_pool(loads[COMMANDS], dependencies, watch)
    pools[PROCESSES] = _build_process_pool(loads[PROCESSES], dependencies, watch)
    if ASYNC in loads:
        loop_pool = _build_loop_pool(loads[ASYNC], dependencies, stuck)
        pools[ASYNC] = loop_pool
        unkillable[ASYNC] = loop_pool

    def halt_after_grace(attempt: Attempt) -> None:
        # If a force stopped handler is still running after the grace period, halt its code.
        halt_at = monotonic() + dependencies.settings.timeout_grace.total_seconds()
        watch.add(halt_at, Alarm(lambda: run_in_thread(stuck.halt_stopped, attempt)))

    stops = ForceStops(pools, halt_after_grace)
    return PoolGroup(pools, watch, stops.stop, dependencies.settings.timeout_grace)


def new_execution(
    load: PoolLoad,
    dependencies: PoolDependencies,
    watch: DeadlineWatch,
    on_overdue: Callable[[Attempt], None],
) -> Execution:
    """Create the execution for a thread pool."""
    return Execution(
        registry=dependencies.registry,
        run_time=load.run_time,
        chain=sync_chain(dependencies.settings.all_middleware, dependencies.registry),
        on_exhaustion=dependencies.on_exhaustion,
        watch=watch,
        grace=dependencies.settings.timeout_grace,
        on_overdue=on_overdue,
    )


def new_async_execution(load: PoolLoad, dependencies: PoolDependencies) -> AsyncExecution:
    """Create the execution for an event loop."""
    return AsyncExecution(
        registry=dependencies.registry,
        run_time=load.run_time,
        on_exhaustion=dependencies.on_exhaustion,
        chain=async_chain(dependencies.settings.all_middleware, dependencies.registry),
        validator_threads=ClosingExecutor(dependencies.settings.async_threads, "pgjobs-validator"),
    )


def thread_pool(
    load: PoolLoad,
    dependencies: PoolDependencies,
    watch: DeadlineWatch,
    on_overdue: Callable[[Attempt], None],
) -> ThreadPool:
    """Create a thread pool."""
    return ThreadPool(
        load.size, new_execution(load, dependencies, watch, on_overdue).run, dependencies.may_start
    )


def _build_process_pool(
    load: PoolLoad, dependencies: PoolDependencies, watch: DeadlineWatch
) -> ProcessPool:
    settings = dependencies.settings
    return ProcessPool(
        load.size,
        options=ProcessOptions(
            worker_id=dependencies.worker_id,
            grace=settings.timeout_grace,
            max_jobs=settings.process_max_jobs,
            max_memory=settings.process_max_memory_bytes,
        ),
        registry=dependencies.registry,
        run_time=load.run_time,
        watch=watch,
        random=dependencies.random,
        may_start=dependencies.may_start,
    )


def _build_loop_pool(
    load: PoolLoad, dependencies: PoolDependencies, stuck: StuckHandlers
) -> LoopPool:
    return LoopPool(
        load.size,
        new_async_execution(load, dependencies).run,
        threads=dependencies.settings.async_threads,
        grace=dependencies.settings.timeout_grace,
        # A handler may block the loop for one lease, which is also how long the jobs of a dead
        # worker would have to wait.
        longest_block=dependencies.settings.lease_duration,
        on_overdue=stuck.abandon_overdue,
        on_stuck=stuck.note_stuck_loop,
        on_stuck_threads=dependencies.on_stuck_threads,
        may_start=dependencies.may_start,
    )


@dataclass(frozen=True, slots=True)
class ForceStops:
    """Ends an attempt without waiting for its handler, and stops the handler if its pool can.

    This follows an operator's force stop, the grace period after a lost lease, and the shutdown
    timeout. In the first two cases the database rejects the outcome, which only frees the slot.

    Attributes:
        after_stop: Called with each attempt whose handler was stopped or abandoned.
    """

    pools: Mapping[str, Pool]
    after_stop: Callable[[Attempt], None]

    def stop(self, attempt: Attempt) -> None:
        """End an attempt now, and stop its handler. May block for seconds.

        A chunk has one handler for all of its jobs, so the others are requeued.
        """
        job = attempt.job
        first = attempt.chunk_members[0]
        pool = self.pools[attempt.pool]
        error = JobInterrupted("The worker has stopped the handler by force.")
        has_ended_it = end_from_outside(attempt.chunk_members, error=error, is_running=True)
        if not has_ended_it:
            # The attempt had already ended. A second exception would hit its thread while that
            # cleans up after the first.
            return
        first.handler_context._is_cut_short = True
        stack = ""
        # After the block, end the programs and queries that the handler has left running.
        with ending_leftovers_after(first.handler_context):
            stack = pool.inspect(first).stack
            pool.force_stop(first)
        self.after_stop(first)
        cancel_queued_calls(first.handler_context)
        if attempt.is_lost:
            message = "job force stopped: id=%s name=%s pool=%s. Its stack:\n%s"
            log(logging.WARNING, message, job.id, job.job_name, attempt.pool, stack)
