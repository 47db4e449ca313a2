"""Finisher: record the outcomes of attempts, immediately when idle and in batches under load.

``Finisher._write`` records one batch. ``stages/__init__.py`` lists what the features add to that.

An *ending* is any outcome but a success: a failure, a snooze, a requeue and so on. Successes and
endings are written by different statements. *Output* is the text that handlers write for users.
"""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from enum import Enum, auto
from functools import partial
from queue import Empty, SimpleQueue
from random import Random
from time import monotonic
from typing import Any, Final

import psycopg
from psycopg import errors

from ...arguments.payloads import encode_not_stored
from ...definitions.registry import Registry
from ...definitions.registry import registry as default_registry
from ...handler.errors import as_ascii
from ...states import JobStatus
from ...store.connections.lending import lending
from ...store.connections.outage_log import describe
from ...store.connections.outages import is_transient
from ...store.connections.sessions import Session
from ...store.execute import JobId, WorkerId, run
from ...store.finish.finishing import (
    AttemptOutcome,
    EndedJob,
    RecordedSuccess,
    Success,
    UnsuccessfulEnding,
    complete_jobs,
    end_attempts,
    find_row_locked_jobs,
)
from ..attempts import Attempt, AttemptsInFlight, Submission
from ..outages import PoisonRowDetector
from ..service_thread import ServiceThread
from ..stages import after_write, before_write
from ..stages.interface import FinishContext, Integrations, PendingEnding, RecordedAttempt
from ..unblocker import Unblocker, gates_held_by
from .handoffs import Handoffs
from .heartbeat import resolve_fenced_attempts
from .measurements import Measurements
from .outcome_counter import OutcomeCounter
from .output import OutputWriter
from .reports import ReportThread

logger = logging.getLogger("django_pgjobs.worker")


#: Maximum number of outcomes in one statement.
BATCH: Final = 500

#: Seconds between retries for outcomes whose rows another session has locked.
RETRY_LOCKED_EVERY: Final = 0.5

#: Stored in place of a result or an error that the database rejects.
_REJECTED_RESULT: Final = encode_not_stored(
    "The database rejected the result. See the worker's log."
)
_REJECTED_ERROR: Final = "The database rejected the text of this error. See the worker's log."

#: The most seconds that an outcome waits. A crash meanwhile runs its finished job again.
MAX_WAIT: Final = 0.02

#: This many outcomes don't wait for more, because they already share most of a statement's cost.
ENOUGH: Final = 25

#: Seconds without batching after one job's outcome has unblocked another job. Only the write of an
#: outcome shows that it has dependents, so one such outcome predicts the next.
PAUSE_AFTER_HANDOFF: Final = 1.0


class OutcomeBatcher:
    """Decides when the finisher takes the queued outcomes.

    Under a backlog, successes wait briefly so that more share a statement. An outcome waits only
    while nothing waits for it: neither the next claim nor another job.
    """

    def __init__(self, in_flight: AttemptsInFlight) -> None:
        self._in_flight = in_flight
        self._due = threading.Event()
        self._paused_until = 0.0

    def note_outcome(self, attempt: Attempt, outcome: AttemptOutcome, *, queued: int) -> None:
        """End the wait, unless this outcome can wait. Thread-safe.

        ``queued`` is the number of waiting outcomes, including this one.
        """
        if not self._due.is_set() and not self._can_wait(attempt, outcome, queued):
            self.hurry()

    def note_handoff(self) -> None:
        """Note that recorded outcomes have unblocked jobs."""
        self._paused_until = monotonic() + PAUSE_AFTER_HANDOFF

    def hurry(self) -> None:
        """End the current wait, or the next one. Thread-safe."""
        self._due.set()

    def wait(self) -> None:
        """Wait until the queued outcomes are due. The caller must then take them."""
        if monotonic() >= self._paused_until:
            self._due.wait(MAX_WAIT)
        self._due.clear()

    def _can_wait(self, attempt: Attempt, outcome: AttemptOutcome, queued: int) -> bool:
        """Return whether delaying this outcome would delay no other job and no claim."""
        job = attempt.job
        # Another job may be waiting for this one's permit, its turn in a group, its tenant's cap,
        # or its position ahead of the prefetched jobs.
        if job.gates or job.is_capped or attempt.is_express:
            return False
        # A crash would make a job that must not run twice dead, although it has succeeded.
        if not isinstance(outcome, Success) or attempt.runs_once:
            return False
        return queued < ENOUGH and queued <= self._in_flight.count_outcomes_to_hold(attempt.pool)


class _Wake(Enum):
    """Queued in place of an outcome, so that the finisher checks when output is due."""

    FOR_OUTPUT = auto()


class Finisher(ServiceThread):
    """The thread that records outcomes, and then unblocks the jobs that were waiting for them.

    The next batch accumulates while one is being written, so batches grow with the load. During an
    outage, outcomes stay in memory and are retried. The fencing token makes that safe, and
    ``resolve_fenced_attempts`` tells a lost response from a lost lease.

    A statement that hits a locked row fails after the session's ``lock_timeout``. The outcomes of
    the locked jobs are then deferred, so that a long transaction delays only the jobs it locks.

    Between writes, it lends its connection to the process's other threads.

    Attributes:
        deaths: The number of jobs that became dead through an outcome recorded here.
        output: Takes the text of handlers, which this thread stores before their outcomes.
        reports: Reports the recorded outcomes, and knows whether the pools should pause.
    """

    def __init__(
        self,
        *,
        session: Session,
        worker_id: WorkerId,
        in_flight: AttemptsInFlight,
        backoff_base: timedelta,
        backoff_cap: timedelta,
        random: Random,
        outcome_counter: OutcomeCounter,
        measurements: Measurements,
        unblocker: Unblocker,
        handoffs: Handoffs,
        registry: Registry = default_registry,
    ) -> None:
        super().__init__(
            "pgjobs-finisher",
            session=session,
            failure_message="Writing outcomes failed, will retry",
            random=random,
        )
        self._worker_id = worker_id
        self._in_flight = in_flight
        self._backoff_base = backoff_base
        self._backoff_cap = backoff_cap
        self._unblocker = unblocker
        self._handoffs = handoffs
        # Turns rows that keep ending the connection into an error that isn't retried.
        self._poison_rows = PoisonRowDetector(
            session, lambda connection: complete_jobs(connection, [], worker_id=worker_id)
        )
        self.reports = ReportThread()
        self._finish_context = FinishContext(
            worker_id=worker_id,
            outcome_counter=outcome_counter,
            measurements=measurements,
            reports=self.reports,
            integrations=Integrations(registry),
        )
        # None marks the end: see stop().
        self._submitted: SimpleQueue[Submission | _Wake | None] = SimpleQueue()
        wake = partial(self._submitted.put, _Wake.FOR_OUTPUT)
        self.output = OutputWriter(session, worker_id, wake=wake)
        # Decides how long an outcome may wait for others, so that they are written together.
        self._batcher = OutcomeBatcher(in_flight)
        #: The batches that are still to be written, in order. They stay here during an outage.
        self._batches: deque[Sequence[Submission]] = deque()
        #: The outcomes that are deferred because another session has locked their jobs' rows.
        self._locked: list[Submission] = []
        self._retry_locked_at = 0.0
        self._stop_requested = False
        #: The connection that was opened at the start, until the first write has checked it.
        self._unchecked_connection: psycopg.Connection[Any] | None = None
        self.deaths = 0

    def start(self) -> None:
        """Start the threads."""
        self.reports.start()
        super().start()

    def submit(self, attempt: Attempt, outcome: AttemptOutcome) -> None:
        """Queue an outcome to be recorded."""
        self.reports.expect(attempt, outcome)
        self._submitted.put((attempt, outcome))
        self._batcher.note_outcome(attempt, outcome, queued=self._submitted.qsize())
        if isinstance(outcome, UnsuccessfulEnding) and outcome.exhausted_gate:
            # The handler has raised LimitExhausted. Keep the prefetched jobs under that limit from
            # starting now, because the slot takes its next one before the outcome is written.
            self._in_flight.withdraw({outcome.exhausted_gate})

    def stop(self, *, timeout: float) -> None:
        """Record the submitted outcomes and stop. Give up after ``timeout`` seconds.

        An outcome that is still unrecorded by then, for example because its row stays locked, is
        lost. That job runs again when its lease expires.
        """
        self._submitted.put(None)
        self._batcher.hurry()
        self.join(timeout)
        self._stopping.set()
        self.reports.stop(timeout=timeout)

    def _run(self) -> None:
        try:
            # Connect now, before handlers can take the last connections that the server allows.
            self._unchecked_connection = self._session.connection
        except psycopg.Error as error:
            logger.warning("Connecting for outcomes failed, will retry: %s", describe(error))
        with lending(self._session):
            super()._run()

    def _step(self) -> None:
        """Write the queued outcomes. After a transient error, the next step retries."""
        if not self._batches:
            if self._stop_requested and not self._locked:
                self._stopping.set()
                return
            self._batches.extend(split_batch(self._collect_batch()))
            self._batches.extend(split_batch(self._take_unlocked()))
        self._save_output()
        while self._batches:
            self._note_progress()
            with self._session.lock:
                self._check_first_connection()
                self._write_first_batch()

    def _save_output(self) -> None:
        """Store the handlers' output if that is due, or if an attempt to be written has any."""
        if (due_in := self.output.due_in()) is None:
            return
        attempts = (attempt for batch in self._batches for attempt, _ in batch)
        if due_in == 0 or any(attempt.context._output for attempt in attempts):
            self._note_progress()
            self.output.save()

    def _check_first_connection(self) -> None:
        """Before the first outcome, drop the connection if it has broken since the start."""
        connection = self._unchecked_connection
        self._unchecked_connection = None
        if connection is not None:
            try:
                connection.execute("SELECT 1")
            except psycopg.Error as error:
                self._session.note_error(error)

    def _write_first_batch(self) -> None:
        """Write the first batch. If the server rejects it, replace it with smaller batches."""
        batch = self._batches[0]
        try:
            with self._poison_rows.watch():
                self._write(batch)
        except errors.LockNotAvailable:
            unlocked = self._defer_locked(batch)
            if len(unlocked) == len(batch):
                raise  # The whole table is locked, or the row lock is gone by now: retry.
            replacements = [unlocked] if unlocked else []
        except psycopg.Error as error:
            if is_transient(error):
                raise
            self._session.note_error(error)
            replacements = self._replace_rejected_batch(batch, error)
        else:
            self._batches.popleft()
            self._unblock_and_free_slots([attempt for attempt, _ in batch])
            return
        self._batches.popleft()
        self._batches.extendleft(reversed(replacements))

    def _unblock_and_free_slots(self, ended: Sequence[Attempt]) -> None:
        """Unblock the jobs that waited for these attempts, then free the attempts' slots.

        In the other order, the claimer would wake before those jobs are pending, and find nothing.
        """
        jobs = [attempt.job for attempt in ended]
        try:
            # Best effort: if this fails, the maintenance process unblocks the jobs.
            queues = self._unblocker.make_pending(self._session.connection, gates_held_by(jobs))
        finally:
            self._in_flight.remove(ended)
        if self._handoffs.note_end(jobs, queues):
            self._batcher.note_handoff()
        self._unblocker.announce(self._session.connection, queues)

    def _collect_batch(self) -> list[Submission]:
        """Wait for an outcome or until output is due, and return the queued outcomes."""
        self._note_waiting()
        batch: list[Submission] = []
        timeout = self.output.due_in()
        if timeout is None and self._locked:
            timeout = RETRY_LOCKED_EVERY
        with suppress(Empty):
            entry = self._submitted.get(timeout=timeout)
            if isinstance(entry, tuple):
                # It is an outcome. Wait briefly for more, if this one can wait. submit() has asked
                # that already, but the last write has since left fewer jobs in flight, so a claim
                # may now be waiting for this one's slot.
                self._batcher.note_outcome(*entry, queued=self._submitted.qsize() + 1)
                self._batcher.wait()
            while entry is not None:
                if entry is not _Wake.FOR_OUTPUT:
                    batch.append(entry)
                if len(batch) >= BATCH:
                    self._batcher.hurry()
                    return batch
                entry = self._submitted.get_nowait()
            # The loop has reached the None that stop() queues. An empty queue skips this line.
            self._stop_requested = True
        return batch

    def _defer_locked(self, batch: Sequence[Submission]) -> Sequence[Submission]:
        """Keep the outcomes of locked jobs for later, and return the rest."""
        locked = self._find_locked(batch)
        deferred, unlocked = _split_by_lock(batch, locked)
        if deferred:
            self._in_flight.free_slots([attempt for attempt, _ in deferred])
            for attempt, _ in deferred:
                self.reports.stop_counting(attempt)
            self._locked += deferred
            self._retry_locked_at = monotonic() + RETRY_LOCKED_EVERY
            logger.info("outcomes are waiting for locked rows: jobs=%s", sorted(locked))
        return unlocked

    def _take_unlocked(self) -> list[Submission]:
        """Return the deferred outcomes whose jobs are no longer locked."""
        if not self._locked or monotonic() < self._retry_locked_at:
            return []
        with self._session.lock:
            locked = self._find_locked(self._locked)
        self._locked, unlocked = _split_by_lock(self._locked, locked)
        self._retry_locked_at = monotonic() + RETRY_LOCKED_EVERY
        return unlocked

    def _find_locked(self, batch: Sequence[Submission]) -> set[JobId]:
        ids = [attempt.job.id for attempt, _ in batch]
        return set(find_row_locked_jobs(self._session.connection, ids))

    def _write(self, batch: Sequence[Submission]) -> None:
        """Write a batch of successes or of other endings, never both. See ``split_batch``."""
        _, first = batch[0]
        if isinstance(first, UnsuccessfulEnding):
            ended = self._write_endings(batch)
        else:
            ended = self._write_successes(batch)
        stored = {job.id: job for job in ended}
        # The statement has skipped these attempts. Either the fencing check has rejected them, or
        # an earlier try has already written them. resolve_fenced_attempts() finds out which.
        rejected = [attempt for attempt, _ in batch if attempt.job.id not in stored]
        stored |= resolve_fenced_attempts(self._session.connection, rejected, self._worker_id)
        recorded = []
        for attempt, outcome in batch:
            if (job := stored.get(attempt.job.id)) is None:
                self.reports.submit(attempt, None)
            else:
                recorded.append(RecordedAttempt(attempt, outcome, job))
        dead = [record for record in recorded if record.stored.status == JobStatus.DEAD]
        self.deaths += sum(record.reported_status == JobStatus.DEAD for record in dead)
        after_write(self._finish_context, recorded)

    def _write_successes(self, batch: Sequence[Submission]) -> list[EndedJob]:
        """Write successes. Return the jobs whose success is now recorded."""
        successes = [outcome for _, outcome in batch if isinstance(outcome, Success)]
        recorded = []
        # An atomic job has already recorded its success, in its handler's transaction.
        if len(successes) < len(batch):
            recorded = [
                EndedJob(outcome.id, JobStatus.COMPLETED, outcome.batch_id)
                for _, outcome in batch
                if isinstance(outcome, RecordedSuccess)
            ]
        jobs = [attempt.job for attempt, _ in batch]
        hands_off = self._handoffs.is_expected(jobs)
        if not successes and not hands_off:
            return recorded
        send = partial(self._handoffs.complete, jobs) if hands_off else run
        connection = self._session.connection
        return recorded + complete_jobs(
            connection, successes, worker_id=self._worker_id, send=send
        )

    def _write_endings(self, batch: Sequence[Submission]) -> list[EndedJob]:
        """Write unsuccessful endings. Return the jobs whose ending is now recorded."""
        connection = self._session.connection
        endings = [
            PendingEnding(attempt.job, outcome)
            for attempt, outcome in batch
            if isinstance(outcome, UnsuccessfulEnding)
        ]
        before_write(self._finish_context, connection, endings)
        return end_attempts(
            connection,
            [pending.ending for pending in endings],
            worker_id=self._worker_id,
            backoff_base=self._backoff_base,
            backoff_cap=self._backoff_cap,
        )

    def _replace_rejected_batch(
        self, batch: Sequence[Submission], error: psycopg.Error
    ) -> list[Sequence[Submission]]:
        """Return smaller batches to replace one that the server will never accept.

        One outcome that cannot be written must not hold back the others, so each is tried alone.
        If it still fails, it is tried with its text in ASCII, and then without its result or error
        text. After that, its job is left to the reaper.
        """
        if len(batch) > 1:
            return [[submission] for submission in batch]
        ((attempt, outcome),) = batch
        if isinstance(error, errors.UntranslatableCharacter):
            in_ascii = _with_ascii_texts(outcome)
            if in_ascii != outcome:
                return [[(attempt, in_ascii)]]
        logger.error(
            "The database rejected the outcome of job id=%s: %s", attempt.job.id, describe(error)
        )
        if isinstance(outcome, Success) and outcome.result not in {None, _REJECTED_RESULT}:
            # The success can still be recorded without its result.
            return [[(attempt, replace(outcome, result=_REJECTED_RESULT, log=None))]]
        if isinstance(outcome, UnsuccessfulEnding):
            has_own_text = outcome.error_message not in {None, _REJECTED_ERROR}
            if has_own_text:
                attempt.outcome = replace(
                    outcome, error_message=_REJECTED_ERROR, traceback=None, log=None
                )
                return [[(attempt, attempt.outcome)]]
        self.reports.submit(attempt, None)
        self._in_flight.give_up(attempt)
        return []


def _split_by_lock(
    batch: Sequence[Submission], locked: set[JobId]
) -> tuple[list[Submission], list[Submission]]:
    """Return the outcomes of the ``locked`` jobs, and the others."""
    deferred = [(attempt, outcome) for attempt, outcome in batch if attempt.job.id in locked]
    others = [(attempt, outcome) for attempt, outcome in batch if attempt.job.id not in locked]
    return deferred, others


def _with_ascii_texts(outcome: AttemptOutcome) -> AttemptOutcome:
    """Return an outcome with its texts in ASCII, for a database that is not UTF-8."""
    texts: dict[str, Any] = {
        name: as_ascii(text)
        for name in ("error_class", "error_message", "traceback", "log")
        if (text := getattr(outcome, name, None))
    }
    return replace(outcome, **texts)


def split_batch(batch: Sequence[Submission]) -> list[Sequence[Submission]]:
    """Split ``batch``, in order, into parts that can each be written by one statement.

    A part never has two attempts of one job (possible after a lost lease), because statements
    return job IDs. It has either successes or other endings, so that what one statement recorded
    is counted before the next statement can fail.
    """
    successes: list[Submission] = []
    endings: list[Submission] = []
    parts = [successes, endings]
    seen: set[int] = set()
    for attempt, outcome in batch:
        job_id = attempt.job.id
        if job_id in seen:
            successes = []
            endings = []
            parts += [successes, endings]
            seen.clear()
        seen.add(job_id)
        part = endings if isinstance(outcome, UnsuccessfulEnding) else successes
        part.append((attempt, outcome))
    if any(
        isinstance(outcome, UnsuccessfulEnding) and outcome.exhausted_gate
        for _, outcome in endings
    ):
        # A handler has raised LimitExhausted. Write the endings first, which closes that limit, or
        # the successes would hand their permits to further jobs.
        parts[-2:] = endings, successes
    return [part for part in parts if part]
