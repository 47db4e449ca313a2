"""Heartbeat: renew leases, store progress, and interrupt handlers that are not wanted any more."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import timedelta
from random import Random
from time import monotonic
from typing import Any, Final

import psycopg
from psycopg import errors

from ...store.connections.sessions import Session
from ...store.execute import FenceToken, JobId, WorkerId
from ...store.finish import (
    Renewal,
    check_leases,
    renew_leases,
    report_progress,
    resolve_attempts,
)
from ...store.maintenance.upkeep import forget_worker, record_worker
from ..attempts import Attempt, AttemptsInHand
from ..run.reporting import cancel_lost
from ..service_thread import ServiceThread
from ..watchdog import resident_bytes
from .measurements import Measurements

#: Seconds that a stopping worker waits for the current beat.
_LAST_BEAT: Final = 5.0

#: Seconds between two reports of progress: at most one small write for all handlers of a worker.
_REPORT_EVERY: Final = 1.0


class Heartbeat(ServiceThread):
    """A thread that keeps the worker's leases alive.

    It never shares a transaction with a handler and never waits for a row lock. Between two
    beats it checks whether attempts that take long are still wanted, and stores the progress of
    handlers where it has moved.

    Args:
        session: a connection of its own.
        worker_id: of the worker.
        in_flight: the attempts to renew.
        lease: how long a lease lasts.
        interval: between two beats.
        check_interval: between two checks.
        queues: returns the queues that the worker serves, for the list of workers.
        concurrency: jobs it runs at a time, for the list of workers.
        slots: returns those that a queue can use, likewise.
        channel: on which it listens, or None.
        release: of the code, for the list of workers.
        measurements: written with each beat.
        on_drain: called with each beat: whether an operator wants the worker to claim nothing
            more.
        on_unwanted: called with each attempt whose lease is lost or whose cancellation was
            requested, and again with each beat and check until it has ended.
        on_isolation: called when the server could not be reached for a whole lease, and again
            with each try until the worker stops.
        random: source of jitter.
    """

    def __init__(
        self,
        *,
        session: Session,
        worker_id: WorkerId,
        in_flight: AttemptsInHand,
        lease: timedelta,
        interval: timedelta,
        check_interval: timedelta,
        queues: Callable[[], Sequence[str]],
        concurrency: int,
        slots: Callable[[str], dict[str, int]],
        channel: str | None,
        release: str,
        measurements: Measurements,
        on_drain: Callable[[bool], None],
        on_unwanted: Callable[[Attempt], None],
        on_isolation: Callable[[], None],
        random: Random,
    ) -> None:
        super().__init__(
            "pgjobs-heartbeat",
            session=session,
            complaint="The heartbeat failed, will retry",
            random=random,
            # Sooner than the next beat: every lease is getting shorter.
            longest_pause=min(1.0, interval.total_seconds()),
        )
        self._worker_id = worker_id
        self._in_flight = in_flight
        self._lease = lease
        self._interval = interval.total_seconds()
        self._check_interval = check_interval.total_seconds()
        self._queues = queues
        self._concurrency = concurrency
        self._slots = slots
        self._channel = channel
        self._release = release
        self._measurements = measurements
        self._is_draining = False
        self._recorded_queues: Sequence[str] = ()
        self._on_drain = on_drain
        self._on_unwanted = on_unwanted
        self._on_isolation = on_isolation
        self._renewed_at = monotonic()
        self._beat_at = self._check_at = self._report_at = 0.0
        self._checked: frozenset[FenceToken] = frozenset()
        self._stored: dict[tuple[JobId, FenceToken], str] = {}

    def stop(self, *, timeout: float = _LAST_BEAT) -> None:
        """End the thread and remove the worker from the list of workers."""
        super().stop(timeout=timeout)

    def _step(self) -> None:
        # At once for a queue that was discovered: until then it is said to have no worker.
        if monotonic() >= self._beat_at or self._queues() != self._recorded_queues:
            self.beat()
            self._beat_at = monotonic() + self._interval
            self._check_at = monotonic() + self._check_interval
        elif monotonic() >= self._check_at:
            self.check()
            self._check_at = monotonic() + self._check_interval
        if monotonic() >= self._report_at:
            self.report()
            self._report_at = monotonic() + _REPORT_EVERY
        due_at = min(self._beat_at, self._check_at, self._report_at)
        self._stopping.wait(max(0.0, due_at - monotonic()))

    def beat(self) -> None:
        """Renew every lease in hand and record the worker.

        Raises:
            psycopg.Error: the statement failed.
        """
        attempts = self._in_flight.all()
        self._recorded_queues = queues = self._queues()
        connection = self._session.connection
        began = monotonic()
        if attempts:
            self._renew(connection, attempts)
            self._renewed_at = began
        # Another session may have locked the worker's row. That holds up its presence, not leases.
        with suppress(errors.LockNotAvailable):
            self._is_draining = record_worker(
                connection,
                worker_id=self._worker_id,
                hostname=socket.gethostname(),
                pid=os.getpid(),
                queues=queues,
                concurrency=self._concurrency,
                running=len(attempts),
                slots={queue: self._slots(queue) for queue in queues},
                channel=self._channel,
                release=self._release,
                memory_bytes=resident_bytes(),
                is_draining=self._is_draining,
            )
            self._measurements.write(connection)
            self._on_drain(self._is_draining)
        self._renewed_at = began

    def check(self) -> None:
        """Check for lost leases and cancellations, of attempts that were in hand last time, too.

        Most attempts end between two checks, so that fast jobs cost nothing.

        Raises:
            psycopg.Error: the statement failed.
        """
        attempts = [attempt for attempt in self._in_flight.all() if not attempt.has_ended]
        long = [attempt for attempt in attempts if attempt.job.fence_token in self._checked]
        self._checked = frozenset(attempt.job.fence_token for attempt in attempts)
        if long:
            connection = self._session.connection
            keys = [attempt.key for attempt in long]
            self._apply(
                connection, long, check_leases(connection, keys, worker_id=self._worker_id)
            )

    def report(self) -> None:
        """Store the progress of handlers that have reported something new.

        Raises:
            psycopg.Error: the statement failed.
        """
        reported = {
            attempt.key: text
            for attempt in self._in_flight.all()
            if not (attempt.has_ended or attempt.is_lost)
            and (progress := attempt.context.last_progress) is not None
            and (text := progress.encode()) is not None
        }
        stored = {key: text for key, text in reported.items() if self._stored.get(key) == text}
        moved = {key: text for key, text in reported.items() if key not in stored}
        if moved:
            written = report_progress(self._session.connection, moved, worker_id=self._worker_id)
            stored |= {key: text for key, text in moved.items() if key[1] in written}
        self._stored = stored

    def _renew(self, connection: psycopg.Connection[Any], attempts: Sequence[Attempt]) -> None:
        renewals = renew_leases(
            connection,
            [attempt.key for attempt in attempts],
            worker_id=self._worker_id,
            lease=self._lease,
            stalled={
                attempt.job.fence_token
                for attempt in attempts
                if (progress := attempt.context.last_progress) is not None and progress.has_stalled
            },
        )
        self._apply(connection, attempts, renewals)

    def _apply(
        self,
        connection: psycopg.Connection[Any],
        attempts: Sequence[Attempt],
        renewals: Sequence[Renewal],
    ) -> None:
        """Interrupt the handlers of attempts that are lost or cancelled."""
        by_token = {attempt.job.fence_token: attempt for attempt in attempts}
        answers = [(by_token[renewal.fence_token], renewal) for renewal in renewals]
        # The finisher resolves attempts that have ended.
        lost = [
            attempt
            for attempt, renewal in answers
            if not (renewal.is_owned or attempt.has_ended or attempt.is_lost)
        ]
        self._report_lost(connection, lost)
        for attempt, renewal in answers:
            if renewal.is_owned and renewal.cancel_requested:
                attempt.context.cancel()
            if not attempt.has_ended and (attempt.is_lost or attempt.context.is_cancelled):
                self._on_unwanted(attempt)

    def _report_lost(
        self, connection: psycopg.Connection[Any], attempts: Sequence[Attempt]
    ) -> None:
        if not attempts:
            return
        keys = [attempt.key for attempt in attempts]
        # An atomic job commits its success before this process learns of it.
        recorded = {
            attempt.id
            for attempt in resolve_attempts(connection, keys, worker_id=self._worker_id)
            if attempt.is_recorded
        }
        for attempt in attempts:
            if attempt.job.id not in recorded:
                cancel_lost(attempt)

    def _after_error(self) -> None:
        self._beat_at = 0.0
        if monotonic() - self._renewed_at > self._lease.total_seconds():
            for attempt in self._in_flight.all():
                cancel_lost(attempt)
                self._on_unwanted(attempt)
            self._on_isolation()

    def _before_end(self) -> None:
        forget_worker(self._session.connection, worker_id=self._worker_id)
        self._measurements.write(self._session.connection)
