"""Worker: claim jobs, run their handlers in pools, write the outcomes.

::

    claimer ──> pool ──> finisher
       │                    │
       └─ attempts in hand ─┴─ heartbeat

Each is a thread, or several, around one set of attempts in hand. An attempt is in hand from its
claim until its outcome is written; the claimer claims more when there is room. The threads that
use the database are a feed (feed.py); a worker that serves several shards has one for each.
"""

from __future__ import annotations

import logging
import threading
from collections import Counter
from contextlib import suppress
from datetime import timedelta
from enum import Enum
from queue import Empty, SimpleQueue
from random import Random, SystemRandom
from time import monotonic
from typing import ClassVar, Final

from ..definitions.pools import PROCESSES
from ..definitions.registry import Registry
from ..store.connections.sessions import RESPONSE_FACTOR, new_process_id
from ..store.execute import WorkerId, read_statements
from .attempts import Attempt
from .capacity import WAIT_AT_MOST, Capacity, RunTime, Turns
from .feed import Feed, FeedDependencies, Finishers
from .options import WorkerOptions
from .pools.factory import PoolDependencies, build_pools
from .pools.pool import PoolGroup, Routing, pools_wanted
from .run.endings import released
from .run.steps import Steps
from .watchdog import CHECK_EVERY, stack_of_thread, thread_deaths

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds for the last outcomes to be written.
_LAST_WRITE: Final = 10.0

#: Seconds between two looks at an empty shard, while --until-empty waits for the others.
_LOOK_AGAIN: Final = 0.1

#: Delay of a suspect that has waited in vain for a child process.
_SUSPECT_DELAY: Final = timedelta(seconds=10)


class StopReason(Enum):
    """Why a worker stopped; the value is the exit code."""

    #: By stop(), for instance after SIGTERM; see management/worker_process.py.
    ASKED = 0
    ISOLATED = 1
    STUCK = 3
    FAILED = 4
    JOBS_DIED = 5
    EXHAUSTED = 6


class Worker:
    """A worker process's threads, wired together.

    Args:
        options: queues, concurrency and settings.
        registry: the definitions it can run.
        random: source of jitter; a seeded one in tests.
    """

    _feed_class: ClassVar[type[Feed]] = Feed

    def __init__(
        self, options: WorkerOptions, registry: Registry, *, random: Random | None = None
    ) -> None:
        read_statements()
        self.worker_id = WorkerId(new_process_id())
        self._options = options
        self._settings = settings = options.settings
        self._random = random or SystemRandom()
        wanted = pools_wanted(registry, options.pool)
        # The process pool costs nothing until a job needs it, and any job may become a suspect
        # that has to run alone. An event loop costs threads.
        sizes = {n: size for n, size in options.sizes.items() if n in {*wanted, PROCESSES}}
        self._routing = Routing(registry, options.pool, sizes)
        self._capacity = Capacity(sizes, self._routing.pools_of_queues(settings.default_queue))
        self._turns = Turns(last=options.stolen_from)
        self._drained_by: set[Feed] = set()
        self._found_empty: Counter[Feed] = Counter()
        self._stopping = threading.Event()
        # put() of a SimpleQueue is reentrant, so a signal handler may call stop().
        self._stops: SimpleQueue[StopReason] = SimpleQueue()
        shared = self._feed_dependencies(sum(sizes[name] for name in wanted))
        feeds = {one.database: self._feed_class(one, registry, shared) for one in options.served}
        self._feeds = list(feeds.values())
        self._finisher = Finishers(feeds) if len(feeds) > 1 else self._feeds[0].finisher
        self._steps = Steps(
            registry=registry, run_time=RunTime(), max_result_bytes=settings.max_payload_bytes
        )
        self._pools = self._new_pools(registry)

    def _feed_dependencies(self, concurrency: int) -> FeedDependencies:
        return FeedDependencies(
            id=self.worker_id,
            options=self._options,
            concurrency=concurrency,
            routing=self._routing,
            capacity=self._capacity,
            turns=self._turns,
            stopping=self._stopping,
            random=self._random,
            submit=self._submit,
            interrupt=self._interrupt,
            release=self._release,
            release_stalled=self._release_stalled,
            on_drain=self._set_draining,
            on_empty=self._stop_as_empty,
            on_isolation=self._stop_as_isolated,
        )

    def _new_pools(self, registry: Registry) -> PoolGroup:
        return build_pools(self._capacity.loads, self._pool_dependencies(registry))

    def _pool_dependencies(self, registry: Registry) -> PoolDependencies:
        return PoolDependencies(
            settings=self._settings,
            registry=registry,
            worker_id=self.worker_id,
            stopping=self._stopping,
            finisher=self._finisher,
            own_outcome=self._steps.own_outcome,
            random=self._random,
            on_stuck=lambda: self._stops.put(StopReason.STUCK),
            on_exhaustion=lambda: self._stops.put(StopReason.EXHAUSTED),
        )

    @property
    def has_unfinished_handlers(self) -> bool:
        """True when handlers still run, after ``run`` has returned."""
        return self._pools.is_busy

    @property
    def is_stopping(self) -> bool:
        """True as soon as there is a reason to stop."""
        return self._stopping.is_set() or not self._stops.empty()

    def stop(self) -> None:
        """Drain, then let ``run`` return. May be called in a signal handler."""
        self._stops.put(StopReason.ASKED)

    def run(self) -> StopReason:
        """Run jobs until there is a reason to stop, then drain; return the reason.

        Draining claims nothing more, releases at once the jobs that have not started, lets running
        handlers finish until the shutdown timeout, then releases their jobs too. No released
        attempt counts, but a started job with ``max_attempts=1`` is dead instead.
        """
        logger.info(
            "worker started: worker=%s queues=%s concurrency=%s",
            self.worker_id,
            ",".join(self._feeds[0].order.names),
            self._options.concurrency,
        )
        with thread_deaths(lambda: self._stops.put(StopReason.FAILED)):
            self._start()
            reason = self._wait_for_reason()
            self._stopping.set()
            self._wake_claimers()
            _log_in_thread(
                logging.INFO,
                "worker stopping: worker=%s reason=%s",
                self.worker_id,
                reason.name.lower(),
            )
            self._drain()
        logger.info("worker stopped: worker=%s", self.worker_id)
        if self._options.until_empty and reason is StopReason.ASKED and self._deaths:
            return StopReason.JOBS_DIED
        return reason

    def _wait_for_reason(self) -> StopReason:
        """Watch the worker's own threads until there is a reason to stop."""
        # A thread waits for one response of the server at a time.
        statement = self._settings.statement_timeout * RESPONSE_FACTOR
        limit = self._settings.lease_duration + 2 * statement
        # Without the listener jobs only start later: polling goes on.
        threads = [
            one for feed in self._feeds for one in (feed.claimer, feed.heartbeat, feed.finisher)
        ]
        detectors = [thread.stall_detector(limit) for thread in threads]
        while True:
            with suppress(Empty):
                return self._stops.get(timeout=CHECK_EVERY)
            for feed in self._feeds:
                feed.finisher.handover.close_if_neglected()
                if len(self._feeds) > 1:
                    feed.set_aside_unwritten()
            for detector in detectors:
                if detector.has_stalled():
                    _log_in_thread(
                        logging.CRITICAL,
                        "a thread hangs, so the worker stops: thread=%s. Its stack:\n%s",
                        detector.thread.name,
                        stack_of_thread(detector.thread.ident),
                    )
                    return StopReason.STUCK

    def _start(self) -> None:
        self._pools.start()
        for feed in self._feeds:
            feed.start()

    @property
    def _deaths(self) -> int:
        return sum(feed.finisher.deaths for feed in self._feeds)

    def _stop_as_empty(self, feed: Feed) -> None:
        """Stop when no job is left that could run now. Called by a claimer, in its thread."""
        has_work_left = feed.claimer.has_work_left()
        with self._turns.changed:
            if has_work_left:
                self._found_empty[feed] = 0
            elif not any(one.in_flight for one in self._feeds):
                self._found_empty[feed] += 1
            # Twice among shards: one may have looked before another's last job enqueued there.
            looks = min(2, len(self._feeds))
            is_over = all(self._found_empty[one] >= looks for one in self._feeds)
        if is_over:
            logger.info(
                "nothing is left to run: worker=%s dead_jobs=%s", self.worker_id, self._deaths
            )
            self.stop()
        self._stopping.wait(CHECK_EVERY if is_over else _LOOK_AGAIN)

    def _stop_as_isolated(self) -> None:
        """Stop because the database is out of reach, unless there are others to work for."""
        if len(self._feeds) == 1:
            self._stops.put(StopReason.ISOLATED)

    def _set_draining(self, feed: Feed, is_wanted: bool) -> None:
        """Claim nothing more while an operator wants that, on any shard. Running jobs go on."""
        with self._turns.changed:
            self._drained_by = (
                self._drained_by | {feed} if is_wanted else self._drained_by - {feed}
            )
            if self._capacity.is_draining is bool(self._drained_by):
                return
            self._capacity.is_draining = is_wanted
        # They withdraw their idle marks at once, so that no job waits for this worker.
        self._wake_claimers()
        text = "claims nothing more" if is_wanted else "claims again"
        logger.info("worker %s, as an operator wants: worker=%s", text, self.worker_id)

    def _wake_claimers(self) -> None:
        for feed in self._feeds:
            feed.in_flight.wake_claimer()

    def _drain(self) -> None:
        deadline = monotonic() + self._settings.shutdown_timeout.total_seconds()
        # First, so that no job comes after those that are given back. With a timeout: when the
        # network drops every packet, a claim hangs.
        for feed in self._feeds:
            feed.claimer.join(_until(deadline))
        # Jobs that have not begun: other workers wait for them.
        self._release(self._pools.begin_drain())
        for feed in self._feeds:
            feed.stop_listening()
            feed.in_flight.wait_until_none(timeout=_until(deadline))
        # Handlers that can be killed are dead before others may claim their jobs.
        self._pools.stop()
        left = [attempt for feed in self._feeds for attempt in feed.in_flight.all()]
        self._finisher.submit_all(
            [(one, self._steps.own_outcome(one) or released(one)) for one in left]
        )
        deadline = monotonic() + _LAST_WRITE
        for feed in self._feeds:
            feed.finisher.stop(timeout=_until(deadline))
            # Last: leases are renewed until every outcome is written.
            feed.heartbeat.stop()

    def _submit(self, attempts: list[Attempt]) -> None:
        self._found_empty.clear()
        self._pools.submit(attempts)

    def _interrupt(self, attempt: Attempt) -> None:
        self._pools.interrupt(attempt)

    def _release(self, attempts: list[Attempt]) -> None:
        self._finisher.submit_all([(attempt, released(attempt)) for attempt in attempts])

    def _release_stalled(self) -> None:
        """Release prefetched jobs that wait behind long ones, for other workers."""
        attempts = self._pools.remove_stalled(WAIT_AT_MOST)
        for pool in {attempt.pool for attempt in attempts}:
            # So that the claimer does not prefetch as many again.
            self._capacity.loads[pool].run_time.note_at_least(WAIT_AT_MOST)
        if attempts:
            logger.info("releasing jobs that wait behind longer ones: jobs=%s", len(attempts))
        # Suspects wait for a pool that claims of their queue do not heed: without a delay this
        # worker would take them back at once, for as long as those before them run.
        self._finisher.submit_all(
            [(one, released(one, delay=one.is_suspect * _SUSPECT_DELAY)) for one in attempts]
        )


def _until(deadline: float) -> float:
    return max(0.0, deadline - monotonic())


def _log_in_thread(level: int, message: str, *args: object) -> None:
    """Log in a thread of its own: a log handler may raise, or hang when its reader is gone."""
    with suppress(RuntimeError):
        threading.Thread(
            target=logger.log, args=[level, message, *args], name="pgjobs-log", daemon=True
        ).start()
