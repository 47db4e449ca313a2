"""Graceful shutdown: let running jobs finish, requeue the others, and record every outcome.

A *once-only* job has ``max_attempts=1``, so requeuing it after its start makes it dead. An
*exclusive* job is in a group or has a concurrency limit, and must not keep running once another
worker may have taken it over: see isolation.py.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum
from math import inf
from queue import Empty, SimpleQueue
from time import monotonic, sleep
from typing import Final

from ..store.connections.outages import LONGEST_OUTAGE
from .attempts import Attempt, format_jobs
from .database_worker import DatabaseWorker
from .extensions import WorkerExtension
from .isolation import ExclusiveHandlers
from .pools.pool import PoolGroup
from .run.outcomes.end_attempt import end_from_outside
from .run.outcomes.reporting import log_in_thread
from .watchdog import CHECK_EVERY

#: Seconds that a stopping worker allows for recording the last outcomes.
_LAST_WRITE_TIMEOUT: Final = 10.0

#: Seconds between checks while waiting for once-only jobs. After Ctrl-C, runserver kills the
#: process within a quarter of a second.
_RECHECK_ONCE_ONLY_EVERY: Final = 0.02


class ExitReason(Enum):
    """Why a worker stopped. The value is its exit code."""

    #: stop() was called, for example on SIGTERM. See management/worker_process.py.
    ASKED = 0
    #: The database was unreachable for too long.
    ISOLATED = 1
    #: Too many handlers, the event loop or one of the worker's own threads have hung.
    STUCK = 3
    #: A startup hook has failed, or one of the worker's own threads has died. With
    #: --until-empty, also: no child process could be started for a job.
    FAILED = 4
    #: With --until-empty, some jobs became dead.
    JOBS_DIED = 5
    #: A handler in the worker's own process has raised MemoryError.
    EXHAUSTED = 6


@dataclass(slots=True, kw_only=True)
class Shutdown:
    """Stops the parts of a worker in order.

    Attributes:
        exclusive: The handlers of exclusive jobs that an outage has already told to stop.
        timeout: How long running handlers may go on.
        stops: Receives the requests to stop that arrive during the shutdown.
        is_waiting_for_database: Whether the exit is put off until outcomes can be recorded.
    """

    database_workers: Sequence[DatabaseWorker]
    pools: PoolGroup
    exclusive: ExclusiveHandlers
    extension: WorkerExtension | None
    timeout: timedelta
    stops: SimpleQueue[ExitReason]
    is_waiting_for_database: bool = field(default=False, init=False)
    _requeue_by: float = field(default=inf, init=False)
    _waits_for_once_only: bool = field(default=False, init=False)

    def shorten(self, timeout: float, *, waits_for_once_only: bool) -> None:
        """Give running jobs at most ``timeout`` seconds from now. See ``Worker.stop``."""
        self._waits_for_once_only = waits_for_once_only
        self._requeue_by = monotonic() + timeout

    def run(self, reason: ExitReason) -> None:
        """Shut down a worker whose claimers have been told to stop."""
        # Exclusive handlers that an outage has stopped have used some of their time already.
        deadline = min(monotonic() + self.timeout.total_seconds(), self.exclusive.find_deadline())
        # Claimers stop first, so that no job arrives after the others are requeued. The timeout
        # is needed because a claim hangs when the network drops every packet.
        for database_worker in self.database_workers:
            database_worker.claimer.join(seconds_until(deadline))
        # Requeue the jobs that have not started, so that other workers can run them now.
        end_from_outside(self.pools.begin_drain())
        if self.extension:
            self.extension.worker_stopping()
        self._wait_for_running(min(deadline, self._requeue_by))
        self._wait_for_once_only(deadline)
        # Kill the handlers that can be killed before another worker can claim their jobs.
        unfinished = self._in_flight()
        self.pools.stop(unfinished)
        end_from_outside(unfinished, is_running=True)
        if reason is ExitReason.ISOLATED:
            self._wait_for_database()
        self._stop_database_workers()
        # Log this last, because a blocked log must not keep the jobs from being requeued.
        if unfinished:
            message = "jobs were unfinished at the shutdown timeout: jobs=%s %s"
            log_in_thread(logging.INFO, message, len(unfinished), format_jobs(unfinished))

    def _in_flight(self) -> list[Attempt]:
        return [
            attempt
            for database_worker in self.database_workers
            for attempt in database_worker.in_flight.all()
        ]

    def _wait_for_running(self, deadline: float) -> None:
        if running := [attempt for attempt in self._in_flight() if not attempt.has_ended]:
            message = "waiting up to %.0f s for running jobs: jobs=%s %s"
            seconds = seconds_until(deadline)
            log_in_thread(logging.INFO, message, seconds, len(running), format_jobs(running))
        for database_worker in self.database_workers:
            database_worker.stop_listening()
            database_worker.in_flight.wait_until_none(timeout=seconds_until(deadline))

    def _wait_for_once_only(self, deadline: float) -> None:
        """Wait for the jobs that a requeue would leave dead, if ``shorten`` has asked for that.

        The others stay in flight meanwhile, because their threads run until the process exits.
        """

        def find_once_only() -> list[Attempt]:
            if not (self._waits_for_once_only and seconds_until(deadline)):
                return []
            return [attempt for attempt in self._in_flight() if attempt.runs_once]

        if once_only := find_once_only():
            message = "waiting up to %.0f s for jobs that can't run again (Ctrl-C kills them): %s"
            log_in_thread(
                logging.WARNING, message, seconds_until(deadline), format_jobs(once_only)
            )
        while find_once_only():
            sleep(_RECHECK_ONCE_ONLY_EVERY)

    def _wait_for_database(self) -> None:
        """Delay the exit until the database is back, to record the outcomes of finished jobs."""
        deadline = monotonic() + LONGEST_OUTAGE
        if unrecorded := [attempt for attempt in self._in_flight() if not attempt.is_requeued]:
            message = "waiting for the database, to record outcomes: jobs=%s %s"
            log_in_thread(logging.WARNING, message, len(unrecorded), format_jobs(unrecorded))
        self.is_waiting_for_database = True
        while seconds_until(deadline) and set(unrecorded).intersection(self._in_flight()):
            with suppress(Empty):
                if self.stops.get(timeout=CHECK_EVERY) is ExitReason.ASKED:
                    break
            # By now, another worker may be running an exclusive job's retry, or the next job of
            # its group or limit. Only exiting stops the old handler.
            if self.exclusive.is_any_running():
                break
        self.is_waiting_for_database = False

    def _stop_database_workers(self) -> None:
        deadline = min(monotonic(), self.exclusive.find_deadline()) + _LAST_WRITE_TIMEOUT
        for database_worker in self.database_workers:
            database_worker.finisher.stop(timeout=seconds_until(deadline))
            # The heartbeat stops last, so that no lease expires before its outcome is recorded.
            database_worker.heartbeat.stop()


def seconds_until(deadline: float) -> float:
    """Return the time left until a reading of the monotonic clock, or zero if it has passed."""
    return max(0.0, deadline - monotonic())
