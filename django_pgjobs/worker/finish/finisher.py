"""Finisher: write the outcomes of attempts, at once when idle and in batches under load."""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import timedelta
from queue import Empty, SimpleQueue
from random import Random
from time import monotonic
from typing import Final

import psycopg
from psycopg import errors

from ...definitions.arguments.payloads import encode_unkept
from ...states import JobStatus, Outcome
from ...store.connections.sessions import Session
from ...store.execute import JobId, WorkerId
from ...store.finish import (
    AttemptOutcome,
    EndedJob,
    Ending,
    Recorded,
    Success,
    complete_jobs,
    end_attempts,
    find_row_locked_jobs,
    resolve_attempts,
)
from ...store.gates.dependencies import gates_of
from ..attempts import Attempt, AttemptsInHand
from ..outages import describe, is_transient
from ..run.endings import is_interrupted, released, settled
from ..run.reporting import cancel_lost, report_interrupted
from ..service_thread import ServiceThread
from ..unblocker import Unblocker
from .handover import Ended, Handover
from .measurements import Measurements
from .tally import Tally

logger = logging.getLogger("django_pgjobs.worker")

#: Most outcomes in one statement.
BATCH: Final = 500

#: Seconds between two tries to write outcomes of jobs whose rows are locked by others.
RETRY_LOCKED_EVERY: Final = 0.5

#: Recorded instead of a result.
_REFUSED: Final = encode_unkept("The database refused it: see the log of the worker.")


class Finisher(ServiceThread):
    """A thread that writes the outcomes of attempts, under their fences.

    While one batch is written the next one gathers, so batches grow with the load. An outcome is
    kept through an outage and written again. That is safe because of the fence, and
    resolve_attempts distinguishes a lost response from a lost lease.

    A statement that meets a locked row gives up after the session's lock_timeout. Then the
    outcomes of locked jobs are set aside, so that a transaction that stays open holds up its own
    jobs only.

    Args:
        session: a connection of its own.
        worker_id: of the worker.
        in_flight: attempts are removed from it when written or refused.
        backoff_base: see sql/finish/end_attempts.sql.
        backoff_cap: see there.
        random: source of jitter.
        tally: counts what was written; delays retries beyond a budget.
        measurements: notes what was written.
        unblocker: makes jobs pending that waited for those whose outcomes are written.

    Attributes:
        deaths: jobs that are dead by an outcome that was written here.
        handover: lets the claimer record successes under a cap.
    """

    def __init__(
        self,
        *,
        session: Session,
        worker_id: WorkerId,
        in_flight: AttemptsInHand,
        backoff_base: timedelta,
        backoff_cap: timedelta,
        random: Random,
        tally: Tally,
        measurements: Measurements,
        unblocker: Unblocker,
    ) -> None:
        super().__init__(
            "pgjobs-finisher",
            session=session,
            complaint="Writing outcomes failed, will retry",
            random=random,
        )
        self._worker_id = worker_id
        self._in_flight = in_flight
        self._backoff_base = backoff_base
        self._backoff_cap = backoff_cap
        self._tally = tally
        self._measurements = measurements
        self._unblocker = unblocker
        # None marks the end: see stop().
        self._submitted: SimpleQueue[Ended | None] = SimpleQueue()
        self._submitting = threading.Lock()
        self._batches: deque[Sequence[Ended]] = deque()
        self._locked: list[Ended] = []
        self._retry_locked_at = 0.0
        self._stop_requested = False
        self.deaths = 0
        self.handover = Handover(worker_id, in_flight.wake_claimer, self._submitted.put)

    def submit(self, attempt: Attempt, outcome: AttemptOutcome) -> None:
        """Queue an outcome for writing.

        Only the first outcome of an attempt counts: a handler may return after the worker
        has released its job.
        """
        with self._submitting:
            is_first, attempt.has_ended = not attempt.has_ended, True
        if isinstance(outcome, Ending):
            outcome = settled(attempt, outcome)
        if is_first and not self.handover.offer(attempt, outcome):
            self._submitted.put((attempt, outcome))

    def submit_all(self, ended: Iterable[Ended]) -> None:
        """Queue outcomes for writing, like ``submit``."""
        for attempt, outcome in ended:
            self.submit(attempt, outcome)

    def stop(self, *, timeout: float) -> None:
        """Write the submitted outcomes, then end; give up after ``timeout`` seconds.

        What could not be written by then is lost, for instance because a row stays locked: such a
        job runs again when its lease has expired.
        """
        # The claimer may hang, and not have closed it.
        self.handover.close()
        self._submitted.put(None)
        self.join(timeout)
        self._stopping.set()

    def _step(self) -> None:
        """Write the gathered outcomes. After a transient error, the next step retries."""
        if not self._batches:
            if self._stop_requested and not self._locked:
                self._stopping.set()
                return
            self._batches.extend(parts_of(self._gather()))
            self._batches.extend(parts_of(self._take_unlocked()))
        while self._batches:
            self._note_progress()
            self._write_first()

    def _write_first(self) -> None:
        """Write the first batch; if the server refuses it, replace it by smaller ones."""
        batch = self._batches[0]
        instead: list[Sequence[Ended]] = []
        try:
            self._write(batch)
        except errors.LockNotAvailable:
            others = self._set_locked_aside(batch)
            if len(others) == len(batch):
                raise  # The table is locked, or the row was and is free by now: try again.
            instead = [others] if others else []
        except psycopg.Error as error:
            if is_transient(error):
                raise
            self._session.note_error(error)
            instead = self._reduce(batch, error)
        else:
            self._batches.popleft()
            self._in_flight.remove([attempt for attempt, _ in batch])
            # A hint: if it fails, maintenance does it.
            self._unblocker.unblock_after(
                self._session.connection, [attempt.job for attempt, _ in batch]
            )
            return
        self._batches.popleft()
        self._batches.extendleft(reversed(instead))

    def _gather(self) -> list[Ended]:
        """Wait for an outcome; return it with all others that were submitted meanwhile."""
        self._note_waiting()
        batch: list[Ended] = []
        with suppress(Empty):
            item = self._submitted.get(timeout=RETRY_LOCKED_EVERY if self._locked else None)
            while item is not None:
                batch.append(item)
                if len(batch) >= BATCH:
                    return batch
                item = self._submitted.get_nowait()
            self._stop_requested = True
        return batch

    def _set_locked_aside(self, batch: Sequence[Ended]) -> Sequence[Ended]:
        """Keep the outcomes of locked jobs for later; return the others."""
        locked = self._find_locked(batch)
        aside = [item for item in batch if item[0].job.id in locked]
        if aside:
            self._in_flight.set_aside([attempt for attempt, _ in aside])
            self._locked += aside
            self._retry_locked_at = monotonic() + RETRY_LOCKED_EVERY
            logger.info("outcomes wait for locked rows: jobs=%s", sorted(locked))
        return [item for item in batch if item[0].job.id not in locked]

    def _take_unlocked(self) -> list[Ended]:
        """Return outcomes that were set aside and can be written now."""
        if not self._locked or monotonic() < self._retry_locked_at:
            return []
        locked = self._find_locked(self._locked)
        free = [item for item in self._locked if item[0].job.id not in locked]
        self._locked = [item for item in self._locked if item[0].job.id in locked]
        self._retry_locked_at = monotonic() + RETRY_LOCKED_EVERY
        return free

    def _find_locked(self, batch: Sequence[Ended]) -> set[JobId]:
        ids = [attempt.job.id for attempt, _ in batch]
        return set(find_row_locked_jobs(self._session.connection, ids))

    def _write(self, batch: Sequence[Ended]) -> None:
        """Write successes or other endings, never both: see parts_of. Report those refused."""
        _, first = batch[0]
        ended = self._end(batch) if isinstance(first, Ending) else self._complete(batch)
        written = {job.id: job for job in ended}
        recorded, noted, refused = [], [], []
        for attempt, outcome in batch:
            job = written.get(attempt.job.id)
            if job is None:
                refused.append(attempt)
                continue
            recorded.append((attempt.job, outcome))
            how = outcome.outcome if isinstance(outcome, Ending) else Outcome.COMPLETED
            noted.append((attempt, how, job.status))
            if job.batch_id is not None:
                attempt.job.gates = [*attempt.job.gates, *gates_of(job.id, job.batch_id)]
        self._tally.note(recorded)
        self._measurements.note_endings(noted)
        if refused:
            self._resolve(refused)

    def _complete(self, batch: Sequence[Ended]) -> list[EndedJob]:
        """Write successes; return the jobs for which one is on record."""
        successes = [outcome for _, outcome in batch if isinstance(outcome, Success)]
        recorded = []
        # Atomic jobs have recorded their success themselves, and the claimer those handed over.
        if len(successes) < len(batch):
            recorded = [
                EndedJob(outcome.id, outcome.status, outcome.batch_id)
                for _, outcome in batch
                if isinstance(outcome, Recorded)
            ]
        if not successes:
            return recorded
        connection = self._session.connection
        return recorded + complete_jobs(connection, successes, worker_id=self._worker_id)

    def _end(self, batch: Sequence[Ended]) -> list[EndedJob]:
        """Write endings that are no successes; return the jobs for which one is on record."""
        ended = end_attempts(
            self._session.connection,
            [
                self._tally.judge(attempt.job, outcome)
                for attempt, outcome in batch
                if isinstance(outcome, Ending)
            ],
            worker_id=self._worker_id,
            backoff_base=self._backoff_base,
            backoff_cap=self._backoff_cap,
        )
        self.deaths += sum(job.status == JobStatus.DEAD for job in ended)
        statuses = {job.id: job.status for job in ended}
        for attempt, outcome in batch:
            if is_interrupted(outcome) and attempt.job.id in statuses:
                report_interrupted(attempt, statuses[attempt.job.id], self._worker_id)
        return ended

    def _resolve(self, refused: Sequence[Attempt]) -> None:
        """Report refused attempts as lost, unless they are on record: then a response got lost."""
        resolved = resolve_attempts(
            self._session.connection,
            [attempt.key for attempt in refused],
            worker_id=self._worker_id,
        )
        recorded = {attempt.id for attempt in resolved if attempt.is_recorded}
        for attempt in refused:
            if attempt.job.id not in recorded:
                cancel_lost(attempt)

    def _reduce(self, batch: Sequence[Ended], error: psycopg.Error) -> list[Sequence[Ended]]:
        """Return smaller batches to replace one that the server will never accept.

        One outcome that cannot be written must not hold up the others.
        """
        if len(batch) > 1:
            return [[item] for item in batch]
        ((attempt, outcome),) = batch
        logger.error("The outcome of job id=%s was refused: %s", attempt.job.id, describe(error))
        if isinstance(outcome, Success) and outcome.result not in {None, _REFUSED}:
            # Without its result the success can be recorded.
            return [[(attempt, Success(*attempt.key, _REFUSED))]]
        if isinstance(outcome, Ending) and outcome.error_message is not None:
            # A failure without its error would be unexplained: the job runs again, much later.
            instead = settled(attempt, released(attempt, delay=self._backoff_cap))
            if instead != outcome:
                return [[(attempt, instead)]]
        self._in_flight.remove([attempt])
        return []


def parts_of(batch: Sequence[Ended]) -> list[Sequence[Ended]]:
    """Split ``batch``, in order, into parts that one statement each can write.

    So a part has no two attempts of one job, which a worker may have after a lost lease:
    statements return ids of jobs. And it has either successes or other endings: what one
    statement has recorded is noted before another one can fail.
    """
    successes: list[Ended] = []
    endings: list[Ended] = []
    parts = [successes, endings]
    seen: set[int] = set()
    for item in batch:
        job_id = item[0].job.id
        if job_id in seen:
            successes, endings = [], []
            parts += [successes, endings]
            seen.clear()
        seen.add(job_id)
        (endings if isinstance(item[1], Ending) else successes).append(item)
    return [part for part in parts if part]
