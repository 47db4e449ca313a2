"""Worker: claim jobs, run their handlers in pools, and record the outcomes.

::

    claimer ────> pool ────> finisher
       │                        │
       └── attempts in flight ──┴── heartbeat

An attempt is in flight from its claim until its outcome is recorded. The claimer adds attempts
while the pools have room, the heartbeat renews their leases, and the finisher removes them. These
three threads belong to a ``DatabaseWorker``, and a worker has one for each database it serves.

The worker is *isolated* when its database has been unreachable for too long (isolation.py). A
*suspect* is a job that may be a poison pill, and a *once-only* job has ``max_attempts=1``.
"""

from __future__ import annotations

import logging
import threading
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from datetime import timedelta
from math import inf
from queue import Empty, SimpleQueue
from random import Random, SystemRandom
from time import monotonic, perf_counter
from typing import ClassVar, Final

from ..definitions.pools import ASYNC, THREADS
from ..definitions.registry import Registry
from ..handler.context import StopReason
from ..sentry import require_scrubbing
from ..store.claim.claiming import LimitedJobs
from ..store.connections.sessions import RESPONSE_FACTOR, new_process_id
from ..store.execute import WorkerId, read_statements
from .attempts import Attempt, format_jobs
from .capacity import MAX_PREFETCH_WAIT, SPARE, Capacity, ShardRoundRobin
from .database_worker import DatabaseWorker, SharedParts
from .extensions import find_extension
from .frames import stack_of_thread
from .isolation import ExclusiveHandlers
from .memory import MemoryTrimmer
from .options import WorkerOptions
from .pools.factory import PoolDependencies, build_pools
from .pools.pool import PoolGroup, Routing, list_needed_pools
from .pools.processes import ProcessPool
from .process_hooks import prepare_process
from .run.outcomes.end_attempt import end_from_outside
from .run.outcomes.failures import requeued
from .run.outcomes.reporting import log_in_thread
from .shutdown import ExitReason, Shutdown, seconds_until
from .watchdog import CHECK_EVERY, StallDetector, on_thread_death, vital_loops

__all__ = ["ExitReason", "Worker"]

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds that running jobs get to finish before a worker with stuck threads begins to stop.
_RESTART_WITHIN: Final = 600.0

#: A job that takes this many seconds is *long*: other jobs shouldn't have to wait for its end.
_LONG_JOB: Final = 15.0

#: Seconds between checks of an empty shard while --until-empty waits for the other shards.
_RECHECK_EMPTY_EVERY: Final = 0.1

#: Seconds between its checks for other jobs while it waits for a rate limit.
_RECHECK_RATES_EVERY: Final = 1.0

#: Delay before a suspect job is claimed again after it timed out waiting for a child process.
_SUSPECT_DELAY: Final = timedelta(seconds=10)

#: The longest wait of ``--until-empty`` for a rate limit: one minute, and a second of slack.
_LONGEST_WAIT: Final = timedelta(seconds=61)


class Worker:
    """Connects the database workers to the pools, and watches their threads until it stops."""

    _database_worker_class: ClassVar[type[DatabaseWorker]] = DatabaseWorker
    _routing_class: ClassVar[type[Routing]] = Routing
    _id_suffix: ClassVar[str] = ""

    def __init__(
        self, options: WorkerOptions, registry: Registry, *, random: Random | None = None
    ) -> None:
        read_statements()
        require_scrubbing()
        self.worker_id = WorkerId(new_process_id() + self._id_suffix)
        options = options.fit_connection_pools(registry)
        self._extension = find_extension(registry)
        if self._extension:
            options = self._extension.adapt(options)
        self._options = options
        self._settings = settings = options.settings
        self._random = random or SystemRandom()
        used_pools = list_needed_pools(registry, options.pool, options.sizes)
        # The process pool is always included: it is free until a job needs it, and any job can
        # become a suspect that must run alone. An unused event loop would cost threads.
        sizes = {
            name: size
            for name, size in options.sizes.items()
            if name in used_pools or name != ASYNC
        }
        if spare_threads := options.count_spare_threads(registry):
            sizes[SPARE] = spare_threads
        self._routing = self._routing_class(registry, options.pool, sizes)
        self._capacity = Capacity(
            sizes,
            self._routing.pools_of_queues(settings.default_queue),
            prefetches=settings.prefetch,
            occasional=self._routing.command_only_pools(),
        )
        self._shrunk_pools = sorted(used_pools & options.shrunk_sizes.keys(), reverse=True)
        for name in self._shrunk_pools:
            self._capacity.loads[name].shrunk_for = options.memory_bytes or 0
        self._round_robin = ShardRoundRobin(last=options.shards_to_steal_from)
        self._drained_by: set[DatabaseWorker] = set()
        # For --until-empty: how often in a row each shard was found empty, and the jobs that its
        # limits were blocking.
        self._found_empty: Counter[DatabaseWorker] = Counter()
        self._limited: dict[DatabaseWorker, list[LimitedJobs]] = {}
        self._stopping = threading.Event()
        self._exit_reason: ExitReason | None = None
        #: When to exit at the latest, once too many threads are stuck. See ``_plan_restart``.
        self._restart_by: float | None = None
        self._exclusive = ExclusiveHandlers(settings.shutdown_timeout)
        self._is_paused = False
        # SimpleQueue.put() is reentrant, so a signal handler can call stop().
        self._stops: SimpleQueue[ExitReason] = SimpleQueue()
        shared = self._shared_parts(sum(sizes[name] for name in used_pools))
        self._database_workers = [
            self._database_worker_class(shard_settings, registry, shared)
            for shard_settings in options.served
        ]
        self._pools = self._new_pools(registry)
        self._shutdown = Shutdown(
            database_workers=self._database_workers,
            pools=self._pools,
            exclusive=self._exclusive,
            extension=self._extension,
            timeout=settings.shutdown_timeout,
            stops=self._stops,
        )

    def _shared_parts(self, concurrency: int) -> SharedParts:
        return SharedParts(
            id=self.worker_id,
            options=self._options,
            concurrency=concurrency,
            routing=self._routing,
            capacity=self._capacity,
            round_robin=self._round_robin,
            stopping=self._stopping,
            is_told_to_stop=self._is_told_to_stop,
            random=self._random,
            submit=self._submit,
            interrupt=self._interrupt,
            inspect=lambda attempt: self._pools.inspect(attempt),  # noqa: PLW0108 - no pools yet
            on_drain=self._set_draining,
            on_empty=self._stop_if_all_shards_empty,
            on_isolation=self._stop_as_isolated,
        )

    def _new_pools(self, registry: Registry) -> PoolGroup:
        return build_pools(self._capacity.loads, self._pool_dependencies(registry))

    def _pool_dependencies(self, registry: Registry) -> PoolDependencies:
        return PoolDependencies(
            settings=self._settings,
            registry=registry,
            worker_id=self.worker_id,
            random=self._random,
            on_stuck_threads=self._plan_restart,
            on_stuck_loop=lambda: self._stops.put(ExitReason.STUCK),
            on_exhaustion=lambda: self._stops.put(ExitReason.EXHAUSTED),
            may_start=self._may_start,
        )

    def _may_start(self, timeout: float) -> bool:
        """Return whether a handler may start. It may not while unlogged jobs hold much memory."""
        for database_worker in self._database_workers:
            if not database_worker.finisher.reports.wait_for_room(timeout):
                return self._stopping.is_set()
        return True

    @property
    def has_unfinished_handlers(self) -> bool:
        """True if handlers are still running after ``run`` has returned."""
        return self._pools.is_busy

    @property
    def has_long_jobs(self) -> bool:
        """True if a job in flight has run for a long time, or usually does.

        A job whose name hasn't finished a run in this worker yet also counts as long.
        """
        now = perf_counter()
        for attempt in self._unfinished():
            run_times = self._capacity.loads[attempt.pool].times
            usual_seconds = run_times.average_seconds(attempt.job.job_name, unknown=inf)
            elapsed = now - (attempt.started_at or now)
            if max(usual_seconds, elapsed) >= _LONG_JOB:
                return True
        return False

    @property
    def has_once_only_jobs(self) -> bool:
        """True if a job in flight can't run again."""
        return any(attempt.runs_once for attempt in self._in_flight())

    @property
    def is_idle(self) -> bool:
        """True if no job is running or waiting for a slot."""
        return not self._unfinished()

    def set_paused(self, is_paused: bool) -> None:
        """Pause or resume claiming. Unlike in a shutdown, the jobs in flight aren't disturbed."""
        with self._round_robin.changed:
            if self._is_paused is is_paused:
                return
            self._is_paused = is_paused
            self._update_draining()
        self._wake_claimers()

    def _update_draining(self) -> None:
        self._capacity.is_draining = bool(self._is_paused or self._drained_by or self._restart_by)

    @property
    def is_stopping(self) -> bool:
        """True as soon as there is a reason to stop."""
        return self._stopping.is_set() or not self._stops.empty()

    @property
    def is_waiting_for_database(self) -> bool:
        """True while a stopping worker puts off its exit, to record outcomes after an outage."""
        return self._shutdown.is_waiting_for_database

    def _is_told_to_stop(self) -> bool:
        # Only the first reason to stop counts. If the worker was already stopping for another
        # reason, a job may be at fault, even if a signal follows.
        return self._exit_reason is ExitReason.ASKED

    def stop(self, *, timeout: float | None = None, waits_for_once_only: bool = False) -> None:
        """Request a graceful shutdown. Safe to call from a signal handler.

        With ``timeout``, running jobs get at most that many seconds of the shutdown timeout.
        With ``waits_for_once_only``, those that can't run again get all of it, unless a later call
        gives another ``timeout``.
        """
        if timeout is not None:
            self._shutdown.shorten(timeout, waits_for_once_only=waits_for_once_only)
        self._stops.put(ExitReason.ASKED)

    def run(self) -> ExitReason:
        """Run jobs until there is a reason to stop, shut down gracefully, and return the reason.

        On shutdown the worker stops claiming and requeues the jobs that have not started. Running
        handlers get until the shutdown timeout, and then their jobs are requeued too. A requeued
        attempt is not counted, but a started job with ``max_attempts=1`` becomes dead instead.
        """
        if not self._prepare_process():
            return ExitReason.ASKED if self.is_stopping else ExitReason.FAILED
        self._log_start()
        with on_thread_death(lambda: self._stops.put(ExitReason.FAILED)):
            self._start()
            reason = self._exit_reason = self._watch_until_exit_reason()
            self._stopping.set()
            self._wake_claimers()
            log_in_thread(
                logging.INFO,
                "worker stopping: worker=%s reason=%s",
                self.worker_id,
                reason.name.lower(),
            )
            self._shutdown.run(reason)
        if self._extension:
            self._extension.worker_stopped()
        log_in_thread(logging.INFO, "worker stopped: worker=%s", self.worker_id)
        if self._options.until_empty and reason is ExitReason.ASKED:
            return _judge_burst(self._pools, dead_jobs=self._dead_job_count)
        return reason

    def _log_start(self) -> None:
        loads = self._capacity.loads
        message = "worker started: worker=%s queues=%s concurrency=%s"
        values = [
            self.worker_id,
            ",".join(self._database_workers[0].order.names),
            loads[THREADS].size,
        ]
        if self._shrunk_pools:
            message += " (default pool sizes were reduced to fit %s MB of memory: %s)"
            values.append((self._options.memory_bytes or 0) // 2**20)
            values.append(" ".join(f"{name}={loads[name].size}" for name in self._shrunk_pools))
        logger.info(message, *values)

    def _prepare_process(self) -> bool:
        return prepare_process(lambda: self.is_stopping)

    def _watch_until_exit_reason(self) -> ExitReason:
        """Watch the worker's own threads until there is a reason to stop."""
        # A healthy thread waits for at most one server response at a time.
        longest_response = self._settings.statement_timeout * RESPONSE_FACTOR
        limit = self._settings.lease_duration + 2 * longest_response
        # The listener is not watched: without it, polling still finds the jobs.
        threads = [
            thread
            for database_worker in self._database_workers
            for thread in (
                database_worker.claimer,
                database_worker.heartbeat,
                database_worker.finisher,
            )
        ]
        detectors = [thread.stall_detector(limit) for thread in threads]
        detectors.append(self._pools.stall_detector(limit))
        trimmer = MemoryTrimmer()
        checks = 0
        # The liveness probe watches this loop. If a thread hangs, the detector stays in the list,
        # so that the probe fails even if the shutdown hangs too.
        loop_detector = StallDetector(threading.current_thread(), lambda: checks, limit)
        vital_loops.append(loop_detector)
        while True:
            if self._exclusive.is_any_stuck():
                message = "exiting to end a stuck job that is in a group or under a limit"
                log_in_thread(logging.ERROR, message)
                self._stop_as_isolated()
            elif self._is_restart_due():
                self._stops.put(ExitReason.STUCK)
            with suppress(Empty):
                reason = self._stops.get(timeout=CHECK_EVERY)
                vital_loops.remove(loop_detector)
                return reason
            checks += 1
            self._pools.check_gil()
            self._requeue_stalled()
            trimmer.check(self._capacity.running)
            if len(self._database_workers) > 1:
                for database_worker in self._database_workers:
                    database_worker.free_slots_of_unwritten()
            for detector in detectors:
                if detector.has_stalled():
                    log_in_thread(
                        logging.CRITICAL,
                        "a thread is hung, stopping the worker: thread=%s. Its stack:\n%s",
                        detector.thread.name,
                        stack_of_thread(detector.thread.ident),
                    )
                    return ExitReason.STUCK

    def _plan_restart(self) -> None:
        """Stop claiming because too many threads are stuck, and set a deadline for the exit.

        The running jobs aren't asked to stop yet, so that they can finish their work.
        """
        with self._round_robin.changed:
            if self._restart_by or self.is_stopping:
                return
            self._restart_by = monotonic() + _RESTART_WITHIN
            self._update_draining()
        unfinished = self._unfinished()
        for attempt in unfinished:
            attempt.is_withdrawn = True
        self._wake_claimers()
        message = "too many threads are stuck, restarting within %.0f s, after these: jobs=%s %s"
        log_in_thread(
            logging.ERROR, message, _RESTART_WITHIN, len(unfinished), format_jobs(unfinished)
        )

    def _is_restart_due(self) -> bool:
        if not self._restart_by:
            return False
        # An exit during an outage would lose the outcomes of finished jobs.
        has_unrecorded = any(
            database_worker.heartbeat.is_failing and not attempt.is_requeued
            for database_worker in self._database_workers
            for attempt in database_worker.in_flight.all()
        )
        if not seconds_until(self._restart_by):
            return True
        # Restart before the deadline if nothing is left to finish or to record.
        return not has_unrecorded and not self._unfinished()

    def _in_flight(self) -> list[Attempt]:
        return [
            attempt
            for database_worker in self._database_workers
            for attempt in database_worker.in_flight.all()
        ]

    def _unfinished(self) -> list[Attempt]:
        return [attempt for attempt in self._in_flight() if not attempt.has_ended]

    def _start(self) -> None:
        if self._extension:
            self._extension.worker_starting(self._options)
        self._pools.start()
        for database_worker in self._database_workers:
            database_worker.start()
        if self._extension:
            self._extension.worker_ready()

    @property
    def _dead_job_count(self) -> int:
        return sum(database_worker.finisher.deaths for database_worker in self._database_workers)

    def _stop_if_all_shards_empty(self, database_worker: DatabaseWorker) -> None:
        """Stop once no shard has a job that could run now. Runs in a claimer's thread."""
        # Count the jobs at limits before looking for pending ones. In the other order, a rate
        # limit could unblock a job between the two checks, and neither would see it.
        limited = database_worker.claimer.poller.count_limited()
        rate_wait = seconds_until_room(limited)
        has_work_left = rate_wait is not None or database_worker.claimer.poller.has_work_left()
        with self._round_robin.changed:
            self._limited[database_worker] = limited
            if has_work_left:
                self._found_empty[database_worker] = 0
            elif not any(shard.in_flight for shard in self._database_workers):
                self._found_empty[database_worker] += 1
            # Check each shard twice: another shard's last job may enqueue after the first check.
            checks = min(2, len(self._database_workers))
            is_over = all(self._found_empty[shard] >= checks for shard in self._database_workers)
        if is_over:
            _report_left_behind([limit for limits in self._limited.values() for limit in limits])
            logger.info(
                "nothing is left to run: worker=%s dead_jobs=%s",
                self.worker_id,
                self._dead_job_count,
            )
            self.stop()
        if rate_wait is None:
            self._stopping.wait(CHECK_EVERY if is_over else _RECHECK_EMPTY_EVERY)
        else:
            pause = min(rate_wait, database_worker.unblocker.due_in(), _RECHECK_RATES_EVERY)
            self._stopping.wait(pause)

    @property
    def _exits_when_isolated(self) -> bool:
        """Whether losing a database ends the worker. It doesn't if there are other shards."""
        return len(self._database_workers) == 1

    def _stop_as_isolated(self) -> None:
        if self._exits_when_isolated and not self.is_stopping:
            self._stops.put(ExitReason.ISOLATED)

    def _interrupt(self, attempt: Attempt) -> None:
        """Stop the handler of a lost or cancelled attempt. See isolation.py for exclusive jobs."""
        is_isolated = attempt.context._stop_reason is StopReason.ISOLATED
        if is_isolated and attempt.is_exclusive and self._exits_when_isolated:
            self._exclusive.add(attempt)
            self._pools.interrupt_within(attempt, self._settings.shutdown_timeout)
        else:
            self._pools.interrupt(attempt)

    def _set_draining(self, database_worker: DatabaseWorker, is_drained: bool) -> None:
        """Pause claiming while an operator has drained the worker on any shard."""
        with self._round_robin.changed:
            was_drained = bool(self._drained_by)
            if is_drained:
                self._drained_by.add(database_worker)
            else:
                self._drained_by.discard(database_worker)
            has_changed = was_drained != bool(self._drained_by)
            if self._restart_by or not has_changed:
                return
            self._update_draining()
        # Wake the claimers, so that they tell producers at once to notify other workers instead.
        self._wake_claimers()
        change = "drained" if is_drained else "resumed"
        logger.info("worker %s by an operator: worker=%s", change, self.worker_id)

    def _wake_claimers(self) -> None:
        for database_worker in self._database_workers:
            database_worker.in_flight.wake_claimer()

    def _submit(self, attempts: list[Attempt]) -> None:
        self._found_empty.clear()
        for pool in {attempt.pool for attempt in attempts}:
            calls = [attempt for attempt in attempts if attempt.pool == pool]
            sizes = [len(member.job.payload) for call in calls for member in call.chunk_members]
            self._capacity.loads[pool].note_payloads(sum(sizes) // len(calls))
        self._pools.submit(attempts)

    def _requeue_stalled(self) -> None:
        """Requeue prefetched jobs that are stuck behind slow ones, for other workers to run."""
        attempts = self._pools.remove_stalled(MAX_PREFETCH_WAIT)
        for pool in {attempt.pool for attempt in attempts}:
            # Keep the claimer from prefetching as many again.
            self._capacity.loads[pool].run_time.note_at_least(MAX_PREFETCH_WAIT)
        if attempts:
            message = "requeuing prefetched jobs stuck behind slow ones: jobs=%s"
            log_in_thread(logging.INFO, message, len(attempts))
        # Suspects wait for the process pool, but claims don't check that pool for room. Without
        # a delay, this worker would reclaim them at once for as long as that pool is busy.
        end_from_outside(
            attempts,
            lambda attempt: requeued(
                attempt, delay=_SUSPECT_DELAY if attempt.is_suspect else timedelta(0)
            ),
        )


def _judge_burst(pools: PoolGroup, *, dead_jobs: int) -> ExitReason:
    """Return the exit reason of a worker that has run out of jobs, or was asked to stop."""
    # A job without a process is requeued with a delay, so the queue only looks empty.
    if any(isinstance(pool, ProcessPool) and pool.has_lacked_process for pool in pools):
        logger.error("Some jobs were requeued, because no child process could be started.")
        return ExitReason.FAILED
    return ExitReason.JOBS_DIED if dead_jobs else ExitReason.ASKED


def seconds_until_room(limited: Iterable[LimitedJobs]) -> float | None:
    """Return the seconds until a rate limit admits one of these jobs, or None if over a minute."""
    waits = [limit.opens_in for limit in limited if limit.opens_in is not None]
    soonest = min(waits, default=timedelta.max)
    return soonest.total_seconds() if soonest <= _LONGEST_WAIT else None


def _report_left_behind(limited: list[LimitedJobs]) -> None:
    """Warn of the jobs that have to wait for the next run, if there are any."""
    counts = Counter[str]()
    for limit in limited:
        counts[limit.name] += limit.jobs
    if not counts:
        return
    message = "jobs are left behind limits, until the next run: jobs=%s (%s)"
    names = ", ".join(f"{name}: {jobs}" for name, jobs in counts.items())
    logger.warning(message, counts.total(), names)
