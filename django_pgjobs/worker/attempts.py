"""Attempts in hand: every job in flight in a worker, from claim to written outcome."""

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

#: A job that was in flight in so many lost processes is a suspect; see reap_leases.sql.
SUSPECT_AFTER: Final = 2


@dataclass(slots=True, eq=False)
class Attempt:
    """One execution of a claimed job.

    Attributes:
        job: as it was claimed.
        context: what the handler sees.
        pool: name of the pool that runs it.
        chunk: the attempts that run in one call of their handler, this one among them; empty for
            one that runs by itself. The first of them stands for all in the pool.
        is_lost: the lease is lost; its outcome will be refused.
        has_begun: its handler may have been called.
        has_ended: an outcome has been submitted; only the first one counts.
        seconds: that the handler took; None if it has not begun, or not ended.
        lacks_memory: the handler has ended with a MemoryError.
        has_successor: its place under a cap is taken already: see finish/handover.py.
    """

    job: ClaimedJob
    context: JobContext
    pool: str
    chunk: Sequence[Attempt] = ()
    is_lost: bool = False
    has_begun: bool = False
    has_ended: bool = False
    seconds: float | None = None
    lacks_memory: bool = False
    has_successor: bool = False

    def begin(self) -> bool:
        """Note that the handler is about to be called; return False if it is too late for that.

        The finisher sets ``has_ended`` before it reads ``has_begun``, and this does the reverse,
        so a handler never runs after its attempt was released as not started.
        """
        self.has_begun = True
        return not self.has_ended

    @property
    def key(self) -> tuple[JobId, FenceToken]:
        """The job's id and fence token: the fence in every statement about this attempt."""
        return self.job.id, self.job.fence_token

    @property
    def together(self) -> Sequence[Attempt]:
        """The attempts that end with this one's handler call."""
        return self.chunk or (self,)

    @property
    def takes_place(self) -> bool:
        """False when it runs in the call of another attempt, and so takes no place of its own."""
        return not self.chunk or self.chunk[0] is self

    @property
    def is_suspect(self) -> bool:
        """True when the job may be a poison pill: it runs in a child process, alone."""
        return self.job.losses >= SUSPECT_AFTER


def context_of(
    job: ClaimedJob,
    worker_id: WorkerId,
    stopping: threading.Event,
    *,
    is_chunked: bool = False,
) -> JobContext:
    """Return the context that the handler of a claimed job receives.

    Args:
        job: as it was claimed.
        worker_id: of the worker.
        stopping: set when the worker stops.
        is_chunked: the handler takes many jobs at once.
    """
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
        _shard=job.shard,
        _meta=job.meta,
        _stopping=stopping,
    )


class AttemptsInHand:
    """The attempts that count against a worker's capacity and whose leases it renews. Thread-safe.

    Also where the claimer waits: for room, or to be woken.

    Keyed by fence token: after a lost lease the same job may be claimed again by this
    very worker while the first handler still runs.

    Args:
        loads: of the pools, by name; they count the attempts in hand.
        changed: guards the loads; shared by all that count in them. None for one of its own.
    """

    def __init__(
        self, loads: Mapping[str, Load], changed: threading.Condition | None = None
    ) -> None:
        self._attempts: dict[FenceToken, Attempt] = {}
        self._aside: set[FenceToken] = set()
        self._loads = loads
        self._below_caps: set[int] = set()
        self._changed = changed or threading.Condition()
        self._is_woken = False

    def add(self, attempts: Sequence[Attempt]) -> None:
        """Add attempts that were claimed."""
        with self._changed:
            for attempt in attempts:
                self._attempts[attempt.job.fence_token] = attempt
            for pool, jobs in _counts(attempts):
                self._loads[pool].add(jobs)

    def remove(self, attempts: Iterable[Attempt]) -> None:
        """Remove attempts whose outcome is written or refused."""
        with self._changed:
            gone = [
                attempt
                for attempt in attempts
                if self._attempts.pop(attempt.job.fence_token, None) is not None
            ]
            # Before they are forgotten: those that were set aside have freed theirs already.
            self._free_capacity(gone)
            self._aside.difference_update(attempt.job.fence_token for attempt in gone)
            self.note_below_caps(
                {one.job.tenant_id for one in gone if one.job.is_capped and not one.has_successor}
            )

    def note_below_caps(self, tenant_ids: set[int]) -> None:
        """Note that some capped tenants have a free slot."""
        if tenant_ids:
            with self._changed:
                self._below_caps |= tenant_ids
                self._is_woken = True

    @property
    def below_caps(self) -> frozenset[int]:
        """Capped tenants with a freed place; reading does not clear them."""
        with self._changed:
            return frozenset(self._below_caps)

    def take_below_caps(self) -> set[int]:
        """Return the capped tenants of which an attempt has ended since the last call."""
        with self._changed:
            tenants, self._below_caps = self._below_caps, set()
            return tenants

    def set_aside(self, attempts: Iterable[Attempt]) -> None:
        """Free the capacity of attempts whose outcome cannot be written for now.

        They stay in hand until they are written. While a row is locked its lease cannot be
        renewed, but the reaper cannot end it either. Attempts that were released before they were
        in hand have no capacity to free.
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
        """Return the attempts in hand."""
        with self._changed:
            return list(self._attempts.values())

    def tokens(self) -> list[FenceToken]:
        """Return the fence tokens of the attempts in hand."""
        with self._changed:
            return list(self._attempts)

    def wake_claimer(self) -> None:
        """End the current call of ``wait_for``, or the next one."""
        with self._changed:
            self._is_woken = True
            self._changed.notify_all()

    def wait_for(self, condition: Callable[[], bool], *, timeout: float) -> bool:
        """Wait until ``condition`` holds or ``wake_claimer`` is called; return whether it holds.

        Args:
            condition: checked whenever attempts were removed or set aside.
            timeout: seconds.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._is_woken or condition(), timeout)
            self._is_woken = False
            return condition()

    def wait_until_none(self, *, timeout: float) -> bool:
        """Wait until nothing is in hand; return whether that is so.

        Args:
            timeout: seconds.
        """
        with self._changed:
            return self._changed.wait_for(lambda: not self._attempts, timeout)

    def __len__(self) -> int:
        return len(self._attempts)


def _counts(attempts: Iterable[Attempt]) -> ItemsView[str, int]:
    return Counter([one.pool for one in attempts if not one.chunk or one.takes_place]).items()
