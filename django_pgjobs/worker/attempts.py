"""Attempts in flight: the jobs that a worker holds, from their claim to their recorded outcome."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, ItemsView, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ..definitions.attempts.chunks import ChunkedJob
from ..definitions.attempts.context import JobContext
from ..store.claim import ClaimedJob
from ..store.execute import FenceToken, JobId, WorkerId
from .capacity import Load

#: A job that was in flight in this many lost processes is a suspect. See reap_leases.sql.
SUSPECT_AFTER: Final = 2


@dataclass(slots=True, eq=False)
class Attempt:
    """One execution of a claimed job.

    Attributes:
        pool: The name of the pool that runs it.
        chunk: The attempts that share one handler call, including this one, or empty if it runs
            alone. The first one represents all of them in the pool.
        is_lost: The lease is lost, so the database will reject the outcome.
        is_force_stopped: It was ended without waiting for its handler. See pools/force_stops.py.
        is_being_stopped: A thread has begun to carry out that force stop.
        has_begun: The handler may have been called.
        has_ended: An outcome has been submitted. Only the first one counts.
        has_result: That outcome is more than a requeue.
        seconds: The handler's run time, or None until it returns.
        is_out_of_memory: The handler raised MemoryError.
        end_leftovers: Set once the handler has returned, in case its lease turns out to be lost.
    """

    job: ClaimedJob
    context: JobContext
    pool: str
    chunk: Sequence[Attempt] = ()
    is_lost: bool = False
    is_force_stopped: bool = False
    is_being_stopped: bool = False
    has_begun: bool = False
    has_ended: bool = False
    has_result: bool = False
    seconds: float | None = None
    is_out_of_memory: bool = False
    end_leftovers: Callable[[JobContext], None] | None = None

    def begin(self) -> bool:
        """Note that the handler is about to be called. Return False if it is too late to call it.

        The finisher sets ``has_ended`` and then reads ``has_begun``. This does the reverse, so a
        handler never runs after its job was requeued as not started.
        """
        self.has_begun = True
        return not self.has_ended

    @property
    def key(self) -> tuple[JobId, FenceToken]:
        """The job ID and the fencing token, which every statement about this attempt checks."""
        return self.job.id, self.job.fence_token

    @property
    def together(self) -> Sequence[Attempt]:
        """The attempts whose outcome this handler call decides."""
        return self.chunk or (self,)

    @property
    def running(self) -> JobContext:
        """The context in which the handler runs: in a chunk, that of the first decoded job."""
        for one in self.chunk:
            if isinstance(one.context, ChunkedJob) and one.context.chunk:
                return one.context
        return self.context

    @property
    def is_cut_short(self) -> bool:
        """Whether the handler has timed out or was told to stop."""
        if self.is_force_stopped or self.running._is_cut_short:
            return True
        return self.context.is_cancelled and all(one.context.is_cancelled for one in self.chunk)

    @property
    def is_in_step(self) -> bool:
        """Whether a step has begun and is not recorded yet. A cancellation waits for that."""
        return self.context._journal is not None and self.context._journal.is_in_step

    @property
    def takes_slot(self) -> bool:
        """False if the attempt runs in another attempt's handler call, and so needs no slot."""
        return not self.chunk or self.chunk[0] is self

    @property
    def is_suspect(self) -> bool:
        """True if the job may be a poison pill. A suspect runs alone in a child process."""
        return self.job.losses >= SUSPECT_AFTER


def context_of(
    job: ClaimedJob,
    worker_id: WorkerId,
    stopping: threading.Event,
    *,
    is_chunked: bool = False,
) -> JobContext:
    """Return the context that the job's handler receives."""
    kind = ChunkedJob if is_chunked else JobContext
    return kind(
        id=job.id,
        name=job.job_name,
        queue=job.queue_name,
        priority=job.priority,
        tenant_id=job.tenant_id,
        attempt=job.attempt,
        max_attempts=job.max_attempts,
        claims=job.claims,
        payload_version=job.payload_version,
        worker_id=worker_id,
        _fence_token=job.fence_token,
        _created_us=job.created_us,
        _shard=job.shard,
        _meta=job.meta,
        _stopping=stopping,
    )


class AttemptsInFlight:
    """The attempts that count against a worker's capacity and whose leases it renews. Thread-safe.

    Attempts are keyed by fencing token, because after a lost lease the same worker may claim a job
    again while its first handler is still running. The claimer also waits here, for room or for a
    wake-up. Feeds that share ``loads`` must also share ``changed``, the condition guarding them.
    """

    def __init__(
        self, loads: Mapping[str, Load], changed: threading.Condition | None = None
    ) -> None:
        self._attempts: dict[FenceToken, Attempt] = {}
        self._aside: set[FenceToken] = set()
        self._given_up: set[FenceToken] = set()
        self._loads = loads
        self._below_caps: set[int] = set()
        self._changed = changed or threading.Condition()
        self._is_woken = False

    def add(self, attempts: Sequence[Attempt]) -> None:
        """Add newly claimed attempts."""
        with self._changed:
            for attempt in attempts:
                self._attempts[attempt.job.fence_token] = attempt
            for pool, jobs in _counts(attempts):
                self._loads[pool].add(jobs)

    def remove(self, attempts: Iterable[Attempt]) -> None:
        """Remove attempts whose outcome has been recorded or rejected."""
        with self._changed:
            gone = [
                attempt
                for attempt in attempts
                if self._attempts.pop(attempt.job.fence_token, None) is not None
            ]
            # In this order: attempts that were set aside must not free their slots twice.
            self._free_capacity(gone)
            self._aside.difference_update(attempt.job.fence_token for attempt in gone)
            self.note_below_caps({one.job.tenant_id for one in gone if one.job.is_capped})

    def give_up(self, attempt: Attempt) -> None:
        """Leave an attempt to the reaper. It may have run, so it must not pass for an orphan."""
        with self._changed:
            self._given_up.add(attempt.job.fence_token)
        self.remove([attempt])

    def note_below_caps(self, tenant_ids: set[int]) -> None:
        """Note that these capped tenants have a free slot."""
        if tenant_ids:
            with self._changed:
                self._below_caps |= tenant_ids
                self._is_woken = True

    @property
    def below_caps(self) -> frozenset[int]:
        """The capped tenants that have had a slot freed since ``take_below_caps``."""
        with self._changed:
            return frozenset(self._below_caps)

    def take_below_caps(self) -> set[int]:
        """Return ``below_caps`` and clear it."""
        with self._changed:
            tenants, self._below_caps = self._below_caps, set()
            return tenants

    def set_aside(self, attempts: Iterable[Attempt]) -> None:
        """Free the slots of attempts whose outcome cannot be recorded yet.

        They stay in flight until it is. While a job's row is locked its lease cannot be renewed,
        but the reaper cannot expire it either. Attempts that were never added are ignored.
        """
        with self._changed:
            attempts = [one for one in attempts if one.job.fence_token in self._attempts]
            self._free_capacity(attempts)
            self._aside.update(attempt.job.fence_token for attempt in attempts)

    def _free_capacity(self, attempts: Iterable[Attempt]) -> None:
        counted = [one for one in attempts if one.job.fence_token not in self._aside]
        for pool, jobs in _counts(counted):
            self._loads[pool].remove(jobs)
        self._changed.notify_all()

    def all(self) -> list[Attempt]:
        """Return the attempts in flight."""
        with self._changed:
            return list(self._attempts.values())

    def tokens(self) -> list[FenceToken]:
        """Return the fencing tokens of the attempts that are in flight or were given up."""
        with self._changed:
            return [*self._attempts, *self._given_up]

    def wake_claimer(self) -> None:
        """End the current call of ``wait_for``, or the next one."""
        with self._changed:
            self._is_woken = True
            self._changed.notify_all()

    def wait_for(self, condition: Callable[[], bool], *, timeout: float) -> bool:
        """Wait until ``condition`` holds or ``wake_claimer`` is called. Return whether it holds.

        The condition is checked whenever attempts are removed or set aside.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._is_woken or condition(), timeout)
            self._is_woken = False
            return condition()

    def wait_until_none(self, *, timeout: float) -> bool:
        """Wait until nothing is in flight. Return False after ``timeout`` seconds."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._attempts, timeout)

    def __len__(self) -> int:
        return len(self._attempts)


def _counts(attempts: Iterable[Attempt]) -> ItemsView[str, int]:
    return Counter([one.pool for one in attempts if not one.chunk or one.takes_slot]).items()
