"""Handover: record a success under a cap in the same transaction as the next claim.

Under a cap nothing can be claimed ahead, so a place is empty from the end of one handler to the
beginning of the next. By way of the finisher that takes two commits, one after the other:

::

    handler ──> finisher: complete, commit ──> claimer: claim, commit ──> handler
    handler ──> claimer: complete, claim, commit ──> handler

The claimer tries once, and only if it claims anyway. Either way the finisher gets every outcome:
as recorded, to count it, or as it was, to write it with all its patience.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any

import psycopg

from ...store.claim import ClaimedJob
from ...store.execute import Executor, JobId, WorkerId
from ...store.finish import AttemptOutcome, CompletingFirst, Recorded, Success
from ..attempts import Attempt

#: An attempt that has ended, and how.
Ended = tuple[Attempt, AttemptOutcome]


class Handover:
    """A mailbox of successes under a cap: handlers fill it, the claimer records them.

    ``take``, ``completing`` and ``pass_on`` are for the claimer's thread; the rest for any.

    Args:
        worker_id: of the worker.
        wake_claimer: called when there is something to take.
        finish: gives an outcome to the finisher.
    """

    def __init__(
        self,
        worker_id: WorkerId,
        wake_claimer: Callable[[], None],
        finish: Callable[[Ended], None],
    ) -> None:
        self._worker_id = worker_id
        self._wake_claimer = wake_claimer
        self._finish = finish
        self._lock = threading.Lock()
        self._is_open = False
        self._offered: dict[JobId, tuple[Attempt, Success]] = {}
        self._taken: list[tuple[Attempt, Success]] = []
        self._seen: set[Attempt] = set()
        self._completing: CompletingFirst | None = None

    @property
    def is_waiting(self) -> bool:
        """True when a success waits for the claimer."""
        return bool(self._offered)

    def open(self) -> None:
        """Accept offers: the claimer is at work."""
        self._is_open = True

    def close(self) -> None:
        """Stop accepting offers, and give the waiting ones to the finisher."""
        with self._lock:
            self._is_open = False
            offered, self._offered = self._offered, {}
        for ended in offered.values():
            self._finish(ended)

    def offer(self, attempt: Attempt, outcome: AttemptOutcome) -> bool:
        """Keep an outcome for the claimer; return False if it is the finisher's."""
        if not (attempt.job.is_capped and isinstance(outcome, Success)):
            return False
        with self._lock:
            # After a lost lease a job may have two attempts here, and the statement returns ids.
            if not self._is_open or outcome.id in self._offered:
                return False
            self._offered[outcome.id] = (attempt, outcome)
        self._wake_claimer()
        return True

    def close_if_neglected(self) -> None:
        """Time out offers: close if one has waited since the last call."""
        with self._lock:
            offered = {attempt for attempt, _ in self._offered.values()}
        if offered & self._seen:
            self.close()
        self._seen = offered

    def take(self) -> set[int]:
        """Reserve the offered successes for the next claim; return their tenants."""
        with self._lock:
            self._taken = list(self._offered.values())
            self._offered.clear()
        return {attempt.job.tenant_id for attempt, _ in self._taken}

    def completing(self, connection: psycopg.Connection[Any]) -> Executor:
        """Return an executor whose first statement also records the taken successes."""
        if not self._taken:
            return connection
        successes = [success for _, success in self._taken]
        self._completing = CompletingFirst(connection, successes, self._worker_id)
        return self._completing

    def pass_on(self, claimed: Iterable[ClaimedJob] = ()) -> None:
        """Give the taken outcomes to the finisher.

        Args:
            claimed: the jobs that have begun since ``take``.
        """
        if not self._taken:
            return
        ended = {job.id: job for job in self._completing.ended} if self._completing else {}
        taken, self._taken, self._completing = self._taken, [], None
        successors = Counter(job.tenant_id for job in claimed)
        for attempt, success in taken:
            job = ended.get(success.id)
            if job is None:
                self._finish((attempt, success))
                continue
            if successors[attempt.job.tenant_id] > 0:
                successors[attempt.job.tenant_id] -= 1
                attempt.has_successor = True
            self._finish((attempt, Recorded(*attempt.key, job.batch_id, job.status)))
