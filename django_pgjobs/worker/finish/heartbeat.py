"""Heartbeat: renew leases, store progress, and interrupt lost or cancelled attempts.

A *beat* renews all leases and updates the worker's row. A *check*, which is more frequent, only
reads whether attempts were cancelled or lost. The worker is *isolated* once it has failed to renew
its leases for longer than the lease or the outage tolerance, and then stops all handlers.
*Exclusive* jobs, which are in a group or declare a concurrency limit, get no tolerance.
"""

from __future__ import annotations

import logging
import os
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import timedelta
from random import Random
from time import monotonic
from typing import Final

import psycopg
from psycopg import errors

from ...handler.context import StopReason, mark_cancelled, reported_progress
from ...handler.inspections import encode_inspection
from ...states import JobStatus, Outcome
from ...store.connections.sessions import Session
from ...store.execute import Executor, FenceToken, JobId, WorkerId
from ...store.finish.finishing import (
    EndedJob,
    LeaseState,
    check_leases,
    find_force_stopped,
    renew_leases,
    report_progress,
    resolve_attempts,
)
from ...store.maintenance.upkeep import delete_worker, mark_stopping, record_worker
from ...store.run.hung_jobs import report_inspection
from ..attempts import Attempt, AttemptsInFlight, Phase, format_jobs
from ..listener import Listener
from ..run.outcomes.reporting import errors_logged, log_in_thread, mark_lease_lost
from ..run.stacks import Snapshot
from ..service_thread import ServiceThread
from ..watchdog import resident_bytes
from .measurements import Measurements

#: Seconds that a stopping worker waits for the current beat.
_STOP_TIMEOUT: Final = 5.0

#: Seconds between progress writes. One small statement covers all of a worker's handlers.
_PROGRESS_EVERY: Final = 1.0

#: Seconds within which a stop signal is noticed. It has to be recorded before SIGKILL follows.
_NOTICE_WITHIN: Final = 0.25

#: The most handlers to inspect per check. Each may take a moment, and leases must not run out.
_INSPECTED_AT_MOST: Final = 10


class Heartbeat(ServiceThread):
    """The thread that keeps the worker's leases alive.

    It never shares a transaction with a handler and never waits for a job's row lock. Every
    ``interval`` it renews the leases and updates the worker's row with ``queues``,
    ``concurrency``, ``slots``, the LISTEN ``channel`` and the code ``release``. In between, it
    checks long-running attempts every ``check_interval`` and stores the progress of handlers.

    Args:
        tolerance: How long an outage may last before handlers stop, if that is more than a lease.
            It doesn't apply to exclusive jobs: see isolation.py.
        busy_pools: Returns the pools that are at least half full. A new one causes a beat.
        inspect: Returns the stack and log of an attempt that an operator is inspecting.
        is_told_to_stop: Returns whether the worker is stopping on request. The reaper reads that.
        listener: Listens on the heartbeat's connection, until its next statement is due.
        on_drain: Called on each beat with whether an operator has drained the worker.
        on_lost_or_cancelled: Called with a lost or cancelled attempt on each beat and check, until
            it ends.
        on_isolation: Called on each retry once the server has been unreachable for too long.
    """

    def __init__(
        self,
        *,
        session: Session,
        worker_id: WorkerId,
        in_flight: AttemptsInFlight,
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
        on_lost_or_cancelled: Callable[[Attempt], None],
        on_isolation: Callable[[], None],
        random: Random,
        tolerance: timedelta | None = None,
        busy_pools: Callable[[], frozenset[str]] = frozenset,
        inspect: Callable[[Attempt], Snapshot] = lambda attempt: Snapshot(),
        listener: Listener | None = None,
        is_told_to_stop: Callable[[], bool] = lambda: False,
    ) -> None:
        super().__init__(
            "pgjobs-heartbeat",
            session=session,
            failure_message="The heartbeat failed, will retry",
            random=random,
            # Retry before the next beat is due, because the leases are running out.
            longest_pause=min(1.0, interval.total_seconds()),
        )
        self._worker_id = worker_id
        self._in_flight = in_flight
        self._lease = lease
        self._interval = interval.total_seconds()
        self._check_interval = check_interval.total_seconds()
        # The seconds without a renewal after which the worker is isolated. The tolerance gets an
        # extra interval, because the last renewal can be that long before the outage.
        patience = max(lease, tolerance + interval) if tolerance else lease
        self._isolated_after = patience.total_seconds()
        self._queues = queues
        self._concurrency = concurrency
        self._slots = slots
        self._channel = channel
        self._release = release
        self._measurements = measurements
        self._is_draining = False
        # The ``_recorded_…`` attributes hold what the last beat has written to the worker's row.
        self._recorded_queues: Sequence[str] = ()
        self._busy_pools = busy_pools
        self._recorded_busy_pools: frozenset[str] = frozenset()
        self._is_told_to_stop = is_told_to_stop
        self._recorded_told_to_stop = False
        self._inspect = inspect
        self._listener = listener
        self._on_drain = on_drain
        self._on_lost_or_cancelled = on_lost_or_cancelled
        self._on_isolation = on_isolation
        self._renewed_at = monotonic()
        self._warned_at = 0.0
        self._beat_at = 0.0
        self._check_at = 0.0
        self._progress_at = 0.0
        #: The attempts that the last check saw.
        self._tokens_at_last_check: frozenset[FenceToken] = frozenset()
        #: The progress that is in the database, for each attempt.
        self._stored_progress: dict[tuple[JobId, FenceToken], str] = {}

    @property
    def is_failing(self) -> bool:
        """Whether its last try to reach the database has failed."""
        return self._outage.failures > 0

    def stop(self, *, timeout: float = _STOP_TIMEOUT) -> None:
        """Stop the thread and delete the worker's row."""
        super().stop(timeout=timeout)

    def _step(self) -> None:
        if monotonic() >= self._beat_at or self._is_row_outdated():
            self.beat()
            self._beat_at = monotonic() + self._interval
            self._check_at = monotonic() + self._check_interval
        elif monotonic() >= self._check_at:
            self.check()
            self._check_at = monotonic() + self._check_interval
        if monotonic() >= self._progress_at:
            self.report()
            self._progress_at = monotonic() + _PROGRESS_EVERY
        due_at = min(self._beat_at, self._check_at, self._progress_at)
        pause = max(0.0, due_at - monotonic())
        # Spend the pause listening for notifications if possible, and otherwise asleep.
        if self._listener and self._listener.listen_on(self._session.connection, pause):
            return
        self._stopping.wait(min(pause, _NOTICE_WITHIN))

    def _is_row_outdated(self) -> bool:
        """Return whether the worker's row would mislead its readers until the next beat."""
        return (
            # A newly discovered queue would be shown as having no worker.
            self._queues() != self._recorded_queues
            # A backlog would be blamed on a worker that leaves its slots free.
            or not self._busy_pools() <= self._recorded_busy_pools
            # The reaper wouldn't know that the worker was stopping on request.
            or self._is_told_to_stop() != self._recorded_told_to_stop
        )

    def beat(self) -> None:
        """Renew the lease of every attempt in flight, and update the worker's row."""
        attempts = self._in_flight.all()
        queues = self._queues()
        self._recorded_queues = queues
        self._recorded_busy_pools = self._busy_pools()
        self._recorded_told_to_stop = self._is_told_to_stop()
        connection = self._session.connection
        started_at = monotonic()
        if attempts:
            self._renew(connection, attempts)
            self._renewed_at = started_at
        # A lock on the worker's row delays its "last seen" time, but must not affect leases.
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
            if self._recorded_told_to_stop:
                # Stale grants, which the worker warns of at its start, must not fail a heartbeat.
                with suppress(errors.InsufficientPrivilege):
                    mark_stopping(connection, worker_id=self._worker_id)
            self._measurements.write(connection)
            self._on_drain(self._is_draining)
        # Even without attempts to renew, the beat shows that the worker isn't isolated.
        self._renewed_at = started_at

    def check(self) -> None:
        """Look for lost leases and cancellations among attempts that the last check also saw.

        Most attempts finish between two checks, so fast jobs cost nothing here.
        """
        attempts = [attempt for attempt in self._in_flight.all() if not attempt.has_ended]
        long_running = [
            attempt
            for attempt in attempts
            if attempt.job.fence_token in self._tokens_at_last_check
        ]
        self._tokens_at_last_check = frozenset(attempt.job.fence_token for attempt in attempts)
        if long_running:
            self.check_now(long_running)

    def check_now(self, attempts: Sequence[Attempt]) -> None:
        """Look for lost leases and cancellations among some attempts."""
        connection = self._session.connection
        keys = [attempt.key for attempt in attempts]
        renewals = check_leases(connection, keys, worker_id=self._worker_id)
        self._act_on_renewals(connection, attempts, renewals)

    def report(self) -> None:
        """Store the progress that has changed since the last call."""
        reported = {}
        for attempt in self._in_flight.all():
            if attempt.has_ended or attempt.is_lost:
                continue
            progress = reported_progress(attempt.context)
            if progress is not None and (encoded := progress.encode()) is not None:
                reported[attempt.key] = encoded
        # Keep only what is stored and still current, which also forgets the ended attempts.
        stored = {
            key: text for key, text in reported.items() if self._stored_progress.get(key) == text
        }
        changed = {key: text for key, text in reported.items() if key not in stored}
        if changed:
            written = report_progress(self._session.connection, changed, worker_id=self._worker_id)
            for (job_id, token), text in changed.items():
                if token in written:
                    stored[job_id, token] = text
        self._stored_progress = stored

    def _renew(self, connection: Executor, attempts: Sequence[Attempt]) -> None:
        """Renew the attempts' leases, except where a handler's progress has stalled."""
        renewals = renew_leases(
            connection,
            [attempt.key for attempt in attempts],
            worker_id=self._worker_id,
            lease=self._lease,
            stalled={
                attempt.job.fence_token
                for attempt in attempts
                if (progress := reported_progress(attempt.context)) is not None
                and progress.has_stalled
            },
        )
        self._act_on_renewals(connection, attempts, renewals)

    def _act_on_renewals(
        self, connection: Executor, attempts: Sequence[Attempt], renewals: Sequence[LeaseState]
    ) -> None:
        """Interrupt the handlers of lost or cancelled attempts, and report on inspected ones."""
        by_token = {attempt.job.fence_token: attempt for attempt in attempts}
        answers = [(by_token[renewal.fence_token], renewal) for renewal in renewals]
        # Find the attempts that no longer own their job, unless that is known already. Those that
        # have an outcome are left to the finisher.
        lost = [
            attempt
            for attempt, renewal in answers
            if not (renewal.is_owned or attempt.has_ended or attempt.is_loss_confirmed)
        ]
        resolve_fenced_attempts(connection, lost, self._worker_id)
        for attempt, renewal in answers:
            if renewal.is_owned and renewal.cancel_requested:
                mark_cancelled(attempt.context)
            if not attempt.has_ended and attempt.context._stop_reason:
                self._on_lost_or_cancelled(attempt)
        inspected = [attempt for attempt, renewal in answers if renewal.is_inspected]
        for attempt in inspected[:_INSPECTED_AT_MOST]:
            self._report_inspection(connection, attempt)

    def _report_inspection(self, connection: Executor, attempt: Attempt) -> None:
        # Only an outage may interrupt the heartbeat, not a missing privilege or an invalid key.
        with errors_logged("Could not report a job's stack", but=(psycopg.OperationalError,)):
            job = attempt.job
            snapshot = self._inspect(attempt)
            values = encode_inspection(
                snapshot.stack, snapshot.log, job_name=job.job_name, tenant_id=job.tenant_id
            )
            report_inspection(connection, attempt.key, values, worker_id=self._worker_id)

    def _after_error(self) -> None:
        """Stop the attempts that may have lost their leases while the database was unreachable.

        Running jobs that aren't exclusive are tolerated, with one warning, until the worker is
        isolated.
        """
        self._beat_at = 0.0
        now = monotonic()
        is_isolated = now - self._renewed_at > self._isolated_after
        tolerated = []
        for attempt in self._in_flight.all():
            if not (is_isolated or self._may_have_expired(attempt, now)):
                continue
            # A prefetched job must not start, because another worker may have run it by now.
            attempt.is_withdrawn = True
            # Tell the handler that its lease may be lost, and interrupt it.
            if is_isolated or attempt.is_exclusive:
                mark_lease_lost(attempt, StopReason.ISOLATED)
                self._on_lost_or_cancelled(attempt)
            elif attempt.phase is Phase.RUNNING:
                tolerated.append(attempt)
        if is_isolated:
            self._on_isolation()
        elif tolerated and self._warned_at < self._renewed_at:
            # This is the first warning since the last renewal, so there is one for each outage.
            self._warned_at = now
            message = "leases could not be renewed, but jobs go on for up to %.0f s: jobs=%s %s"
            seconds_left = self._renewed_at + self._isolated_after - now
            log_in_thread(
                logging.WARNING, message, seconds_left, len(tolerated), format_jobs(tolerated)
            )

    def _may_have_expired(self, attempt: Attempt, now: float) -> bool:
        """Return whether the attempt's lease has run out, counted from its claim or renewal."""
        lease = self._lease.total_seconds()
        # Count from the claim if that came long after the last renewal. At the end of a long
        # outage, the claimer can get through before this thread does.
        is_new = attempt.claimed_at > self._renewed_at + lease
        leased_at = attempt.claimed_at if is_new else self._renewed_at
        return now - leased_at > lease

    def _before_end(self) -> None:
        delete_worker(self._session.connection, worker_id=self._worker_id)
        self._measurements.write(self._session.connection)


def resolve_fenced_attempts(
    connection: Executor, attempts: Sequence[Attempt], worker_id: WorkerId
) -> dict[JobId, EndedJob]:
    """Find out what became of attempts that have failed the fencing check.

    Usually such an attempt has lost its lease or was force stopped, and its handler is told so.
    But its outcome may also be recorded without the worker knowing yet: the response to the write
    was lost, or an atomic job has just committed its own success.

    Return the outcomes that are recorded, including force stops, by job ID.
    """
    if not attempts:
        return {}
    keys = [attempt.key for attempt in attempts]
    stored = {job.id: job for job in resolve_attempts(connection, keys, worker_id=worker_id)}
    lost = [attempt for attempt in attempts if attempt.job.id not in stored]
    forced = find_force_stopped(connection, keys, worker_id=worker_id) if lost else []
    for attempt in lost:
        job_id, token = attempt.key
        mark_lease_lost(
            attempt, StopReason.FORCE_STOP if token in forced else StopReason.LEASE_LOST
        )
        if token in forced:
            stored[job_id] = EndedJob(job_id, JobStatus.CANCELLED, None, Outcome.CANCELLED)
    return stored
