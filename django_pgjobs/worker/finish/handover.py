"""Handover: record a capped tenant's success in the same transaction as the next claim.

Nothing can be prefetched under a cap, so a slot sits empty from the end of one handler to the
start of the next. Going through the finisher takes two commits in a row. A handover takes one::

    handler ──> finisher: complete, commit ──> claimer: claim, commit ──> handler
    handler ──> claimer: complete, claim, commit ──> handler

The claimer tries once, and only if it is claiming anyway. The finisher still gets every outcome:
either already recorded, to count it, or unrecorded, to write it with retries.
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

#: A finished attempt and its outcome.
Ended = tuple[Attempt, AttemptOutcome]


class Handover:
    """A mailbox for successes of capped tenants. Handlers fill it and the claimer records them.

    Only the claimer's thread may call ``take``, ``completing`` and ``pass_on``. ``finish`` gives
    an outcome to the finisher.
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
        """True if a success is waiting for the claimer."""
        return bool(self._offered)

    def open(self) -> None:
        """Accept offers, now that the claimer is running normally."""
        self._is_open = True

    def close(self) -> None:
        """Stop accepting offers, and give the waiting ones to the finisher."""
        with self._lock:
            self._is_open = False
            offered, self._offered = self._offered, {}
        for ended in offered.values():
            self._finish(ended)

    def offer(self, attempt: Attempt, outcome: AttemptOutcome) -> bool:
        """Keep an outcome for the claimer. Return False if the finisher must write it."""
        if not (attempt.job.is_capped and isinstance(outcome, Success)):
            return False
        with self._lock:
            # After a lost lease a job can have two attempts here, but the statement returns IDs.
            if not self._is_open or outcome.id in self._offered:
                return False
            self._offered[outcome.id] = (attempt, outcome)
        self._wake_claimer()
        return True

    def close_if_neglected(self) -> None:
        """Close the mailbox if an offer has been waiting since the previous call."""
        with self._lock:
            offered = {attempt for attempt, _ in self._offered.values()}
        if offered & self._seen:
            self.close()
        self._seen = offered

    def take(self) -> set[int]:
        """Reserve the offered successes for the next claim, and return their tenants."""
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
        """Give the taken outcomes to the finisher. ``claimed`` has started since ``take``."""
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
