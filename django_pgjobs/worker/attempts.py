"""Attempts in flight: the jobs that a worker holds, from their claim to their recorded outcome.

The claimer creates an ``Attempt`` for each job that may start, and adds it to
``AttemptsInFlight``. A pool runs its handler, the heartbeat renews its lease, and the finisher
removes it. A pool counts *handler calls*: one for each attempt, or one for a whole chunk. An
attempt is *prefetched* if it was claimed while its pool was full, and still waits for a slot.
"""

from __future__ import annotations

import threading
from collections import Counter, defaultdict, deque
from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import Context
from dataclasses import dataclass, field
from enum import IntEnum, auto
from time import monotonic
from typing import Any, Final

from django.dispatch import Signal

from ..definitions.definition import JobDefinition
from ..definitions.privacy.encryption import has_encrypted
from ..handler.chunks import ChunkedJob
from ..handler.context import JobContext, StopReason
from ..handler.lifecycle import Lifecycle
from ..handler.output import OutputSink
from ..schema.job_columns import CONTEXT, carried_columns
from ..states import SUSPECT_AFTER, Outcome
from ..store.claim.claiming import ClaimedJob
from ..store.execute import FenceToken, JobId, WorkerId
from ..store.finish.finishing import AttemptOutcome, EndedJob, UnsuccessfulEnding
from .capacity import PoolLoad

#: The maximum number of jobs to list in one log line.
_MAX_JOBS_LISTED: Final = 20

#: Seconds that the worker's cleanup after a handler may take before its attempt counts as stuck.
_CLEANUP_WITHIN: Final = 60.0


class Phase(IntEnum):
    """The phases of an attempt, which only moves forward through them. See run/execution.py.

    It is DECIDED once it has an outcome, and SUBMITTED once that is passed on to be recorded.
    """

    CLAIMED = auto()
    RUNNING = auto()
    DECIDED = auto()
    SUBMITTED = auto()


@dataclass(slots=True, eq=False)
class Attempt:
    """One execution of a claimed job. Its context holds the reason to stop it, if there is one.

    Attributes:
        pool: The name of the pool that runs it.
        record: Passes the outcome to the code that records it, which in a worker is the finisher.
        chunk: The attempts that share one handler call, including this one, or empty if it runs
            alone. The first one represents all of them in the pool.
        started_at: When its handler was called or, until then, when it got its slot. If it never
            got a slot, this is None, and the attempt sends no signal and isn't reported.
        seconds: The handler's run time, once the outcome is decided.
        unsent_signals: Django signals about it that have yet to be sent, with their arguments.
        report: Reports the recorded outcome to the log and to Sentry.
        scope: The context variables of its Sentry scope, which scrubs encrypted arguments.
        end_leftovers: Stops what the handler has left running. It is set once the handler has
            returned, and called if the lease then turns out to be lost.
        not_abandoned_before: It isn't abandoned before this monotonic time. See ``cleaning_up``.
        is_withdrawn: Whether its pool must requeue it instead of starting it, for example because
            its limit is exhausted.
        is_express: Whether it goes ahead of its pool's prefetched jobs.
        start_by: When the job expires (in a chunk, the first job to expire), on the monotonic
            clock. It is set only if the attempt may have to wait for a slot.
        claimed_at: When the worker received the job, on the monotonic clock.
        has_concurrency_limit: Whether the job's code declares one. See ``is_exclusive``.
        has_hook: Whether it declares ``on_failure``.
        lock: Guards the phase, the outcome and the unsent signals.
    """

    job: ClaimedJob
    context: JobContext
    pool: str
    record: Callable[[Attempt, AttemptOutcome], object] | None = None
    definition: JobDefinition | None = None
    chunk: Sequence[Attempt] = ()
    phase: Phase = Phase.CLAIMED
    started_at: float | None = None
    seconds: float | None = None
    outcome: AttemptOutcome | None = None
    unsent_signals: Sequence[tuple[Signal, dict[str, Any]]] = ()
    report: Callable[[EndedJob], None] | None = None
    scope: Context | None = None
    end_leftovers: Callable[[JobContext], None] | None = None
    not_abandoned_before: float = 0.0
    is_withdrawn: bool = False
    is_express: bool = False
    start_by: float | None = None
    claimed_at: float = 0.0
    has_concurrency_limit: bool = False
    has_hook: bool = False
    lock: threading.Lock = field(default_factory=threading.Lock)

    def advance(self, phase: Phase) -> bool:
        """Enter a phase. Return False if the attempt has already reached it, or a later one."""
        with self.lock:
            is_next = self.phase < phase
            if is_next:
                self.phase = phase
        return is_next

    def take_signals(self) -> Sequence[tuple[Signal, dict[str, Any]]]:
        """Return the unsent signals with their arguments. The caller must send them."""
        if not self.unsent_signals:
            return ()
        with self.lock:
            signals = self.unsent_signals
            self.unsent_signals = ()
        return signals

    def submit(self) -> bool:
        """Pass the outcome to ``record``. Return False if another thread already has."""
        is_first = self.advance(Phase.SUBMITTED)
        if is_first and self.record and self.outcome:
            self.record(self, self.outcome)
        return is_first

    @contextmanager
    def cleaning_up(self) -> Iterator[None]:
        """Keep the attempt from being abandoned while the worker stops what its handler started.

        In a large or busy process, the cleanup can outlast the grace period even though the
        handler has returned in time. The signal receivers that run next must not lose that time:
        after a cleanup of 3 seconds, the attempt isn't abandoned for another 3.
        """
        began_at = monotonic()
        self.not_abandoned_before = began_at + _CLEANUP_WITHIN
        try:
            yield
        finally:
            elapsed = monotonic() - began_at
            self.not_abandoned_before = min(self.not_abandoned_before, monotonic() + elapsed)

    @property
    def may_start(self) -> bool:
        """Whether the pool may call the handler. If not, the pool requeues the job.

        A job that has expired while it waited is requeued too. The database decides its status.
        """
        is_late = self.start_by is not None and monotonic() >= self.start_by
        return not (is_late or self.is_withdrawn or self.context.is_stopping)

    @property
    def has_begun(self) -> bool:
        """Whether the handler may have been called."""
        return self.phase >= Phase.RUNNING

    @property
    def has_ended(self) -> bool:
        """Whether the outcome has been submitted."""
        return self.phase is Phase.SUBMITTED

    @property
    def is_requeued(self) -> bool:
        """Whether its outcome is only a request to run the job again."""
        return self.outcome is not None and self.outcome.outcome is Outcome.RELEASED

    @property
    def is_lost(self) -> bool:
        """Whether the lease is lost, or may be, so that another worker can run the job."""
        # The reasons after CANCELLED are ISOLATED (an outage), LEASE_LOST and FORCE_STOP.
        return self.context._stop_reason > StopReason.CANCELLED

    @property
    def is_loss_confirmed(self) -> bool:
        """Whether the server has confirmed that the lease is lost. An outage confirms nothing."""
        return self.context._stop_reason > StopReason.ISOLATED

    @property
    def is_exclusive(self) -> bool:
        """Whether the job's code may rely on not running beside certain other jobs.

        Those are the jobs of its group or its declared concurrency limit and, if it runs once, its
        failure hook, which a lost lease starts. Tenant caps, and limits that only an operator has
        set, merely divide capacity and don't count.
        """
        if self.has_concurrency_limit or (self.has_hook and self.runs_once):
            return True
        return any(member.job.group_key is not None for member in self.chunk_members)

    @property
    def runs_once(self) -> bool:
        """Whether the job must not run again once it has started."""
        return self.context.max_attempts == 1

    @property
    def lifecycle(self) -> Lifecycle:
        """The hooks that this kind of job, such as a Celery task, adds to its attempts."""
        # Without a definition, use the default, which is an attribute of the class.
        return (self.definition or JobDefinition).lifecycle

    @property
    def acknowledges_early(self) -> bool:
        """Whether the handler records its own start and then never reruns, as in Celery."""
        if (definition := self.definition) is None:
            return False
        return definition.lifecycle.acknowledges_early(definition.max_attempts)

    @property
    def key(self) -> tuple[JobId, FenceToken]:
        """The job ID and the fencing token, which every statement about this attempt checks."""
        return self.job.id, self.job.fence_token

    @property
    def chunk_members(self) -> Sequence[Attempt]:
        """The attempts whose outcome this handler call decides."""
        return self.chunk or (self,)

    @property
    def handler_context(self) -> JobContext:
        """The context in which the handler runs: in a chunk, that of the first decoded job."""
        for member in self.chunk:
            if isinstance(member.context, ChunkedJob) and member.context.chunk:
                return member.context
        return self.context

    @property
    def is_cut_short(self) -> bool:
        """Whether the handler has timed out, or all jobs of its call were told to stop."""
        if not self.chunk:
            return self.context._is_cut_short or bool(self.context._stop_reason)
        if self.handler_context._is_cut_short:
            return True
        return all(member.context._stop_reason for member in self.chunk)

    @property
    def must_defer_cancellation(self) -> bool:
        """Whether a cancellation must wait for work to be recorded, as during a step."""
        return self.lifecycle.must_defer_cancellation(self.context)

    @property
    def takes_slot(self) -> bool:
        """False if the attempt runs in another attempt's handler call, and so needs no slot."""
        return not self.chunk or self.chunk[0] is self

    @property
    def is_suspect(self) -> bool:
        """True if the job may be a poison pill. A suspect runs alone in a child process."""
        return self.job.losses >= SUSPECT_AFTER


#: A finished attempt and its outcome, which is not recorded yet.
Submission = tuple[Attempt, AttemptOutcome]


def format_jobs(attempts: list[Attempt]) -> str:
    """Name jobs for the log. Only the first are shown, which are the likeliest to be hung."""
    names = [
        f"{attempt.job.job_name} #{attempt.job.id}" for attempt in attempts[:_MAX_JOBS_LISTED]
    ]
    if len(attempts) > _MAX_JOBS_LISTED:
        names.append("…")
    return f"({', '.join(names)})"


def add_waiting(waiting: deque[Attempt], attempts: Iterable[Attempt]) -> None:
    """Add attempts to those that are waiting for a slot of a pool."""
    for attempt in attempts:
        if attempt.is_express:
            waiting.appendleft(attempt)
        else:
            waiting.append(attempt)


def count_slots(attempts: Iterable[Attempt], load: PoolLoad) -> float:
    """Return how many slots of a pool these attempts use.

    Each running call uses one. Prefetched calls count too: if 8 jobs of a name keep one slot busy,
    16 of them use two, even while only one runs. The larger of the two counts is returned.
    """
    calls = [attempt for attempt in attempts if attempt.takes_slot]
    names = Counter(call.job.job_name for call in calls)
    expected = sum(count / load.jobs_per_slot(name) for name, count in names.items())
    return max(expected, sum(call.phase is Phase.RUNNING for call in calls))


def take_all(waiting: deque[Attempt]) -> list[Attempt]:
    """Remove and return the waiting attempts, while other threads may be taking some."""
    taken = []
    with suppress(IndexError):
        while True:
            taken.append(waiting.popleft())
    return taken


#: The job's columns that its context exposes, as pairs of the attribute and the column's name.
_CONTEXT_COLUMNS = [(column.field, column.name) for column in carried_columns(CONTEXT)]


def build_context(
    job: ClaimedJob,
    worker_id: WorkerId,
    stopping: threading.Event,
    *,
    is_chunked: bool = False,
    sink: OutputSink | None = None,
) -> JobContext:
    """Return the context that the job's handler receives."""
    context_class = ChunkedJob if is_chunked else JobContext
    context = context_class(
        id=job.id,
        name=job.job_name,
        worker_id=worker_id,
        _fence_token=job.fence_token,
        _created_us=job.created_us,
        _shard=job.shard,
        _breaker=job.breaker,
        _meta=job.meta,
        _has_steps=job.has_steps,
        _encrypted_payload=job.payload if has_encrypted(job.payload) else None,
        _stopping=stopping,
        _sink=sink,
    )
    for attribute, name in _CONTEXT_COLUMNS:
        setattr(context, attribute, getattr(job, name))
    return context


class AttemptsInFlight:
    """The attempts that count against a worker's capacity and whose leases it renews. Thread-safe.

    Attempts are keyed by fencing token, because after a lost lease the same worker may claim a job
    again while its first handler is still running. The claimer also waits here, for room or for a
    wake-up. Database workers that share ``loads`` must also share ``changed``, the condition that
    guards them.
    """

    def __init__(
        self, loads: Mapping[str, PoolLoad], changed: threading.Condition | None = None
    ) -> None:
        self._attempts: dict[FenceToken, Attempt] = {}
        #: Attempts that are still in flight, but no longer count against their pool.
        self._without_slot: set[FenceToken] = set()
        #: Attempts whose outcome couldn't be recorded. See ``give_up``.
        self._given_up: set[FenceToken] = set()
        self._loads = loads
        #: The tenants with a cap whose jobs have freed a slot, so that they may start another.
        #: The claimer collects them with ``take_tenants_below_caps``.
        self.tenants_below_caps: set[int] = set()
        self._changed = changed or threading.Condition()
        self._is_woken = False

    def add(self, attempts: Sequence[Attempt]) -> None:
        """Add newly claimed attempts."""
        with self._changed:
            for attempt in attempts:
                self._attempts[attempt.job.fence_token] = attempt
            for pool, calls in _calls_by_pool(attempts):
                self._loads[pool].add([call.job.job_name for call in calls])
            for attempt in attempts:
                # A job that may have to wait for a slot must not start once it has expired. A
                # chunk's first attempt holds the earliest expiry of all its jobs.
                if attempt.job.expires_in and self._loads[attempt.pool].has_prefetched:
                    first = attempt.chunk_members[0]
                    start_by = monotonic() + attempt.job.expires_in
                    first.start_by = min(start_by, first.start_by or start_by)

    def remove(self, attempts: Iterable[Attempt]) -> None:
        """Remove attempts whose outcome has been recorded or rejected."""
        with self._changed:
            removed = [
                attempt
                for attempt in attempts
                if self._attempts.pop(attempt.job.fence_token, None) is not None
            ]
            # In this order, so that a slot that free_slots() has freed isn't freed twice.
            self._free_capacity(removed)
            if self._without_slot:
                self._without_slot.difference_update(
                    attempt.job.fence_token for attempt in removed
                )
            self.note_tenants_below_caps(
                {attempt.job.tenant_id for attempt in removed if attempt.job.is_capped}
            )
            # Wake the claimer after a failure, because the retry may be due before its next poll.
            self._is_woken |= any(
                isinstance(attempt.outcome, UnsuccessfulEnding) for attempt in removed
            )

    def give_up(self, attempt: Attempt) -> None:
        """Remove an attempt whose outcome can't be recorded, and leave its job to the reaper.

        Its token is kept. The handler may have run, so the claimer must not mistake the job for an
        orphan of a lost claim and requeue it.
        """
        with self._changed:
            self._given_up.add(attempt.job.fence_token)
        self.remove([attempt])

    def withdraw(self, gates: set[str]) -> None:
        """Flag the attempts under these limits, so that their pools requeue them unstarted.

        If one of them is in a chunk, that applies to the whole chunk.
        """
        for attempt in self.all():
            if not gates.isdisjoint(attempt.job.gates):
                attempt.is_withdrawn = True
                attempt.chunk_members[0].is_withdrawn = True

    def note_tenants_below_caps(self, tenant_ids: set[int]) -> None:
        """Note that these capped tenants have a free slot."""
        if tenant_ids:
            with self._changed:
                self.tenants_below_caps = self.tenants_below_caps | tenant_ids
                self._is_woken = True

    def take_tenants_below_caps(self) -> set[int]:
        """Return ``tenants_below_caps`` and clear it."""
        with self._changed:
            tenants = self.tenants_below_caps
            self.tenants_below_caps = set()
            return tenants

    def free_slots(self, attempts: Iterable[Attempt]) -> None:
        """Free the slots of attempts whose outcome cannot be recorded yet.

        They stay in flight until it is recorded. While a job's row is locked, its lease cannot be
        renewed, but the reaper cannot expire it either. Unknown attempts are ignored.
        """
        with self._changed:
            attempts = [
                attempt for attempt in attempts if attempt.job.fence_token in self._attempts
            ]
            self._free_capacity(attempts)
            self._without_slot.update(attempt.job.fence_token for attempt in attempts)

    def _free_capacity(self, attempts: Iterable[Attempt]) -> None:
        """Take attempts off their pools' loads, and wake the threads that wait for room."""
        counted = [
            attempt for attempt in attempts if attempt.job.fence_token not in self._without_slot
        ]
        for pool, calls in _calls_by_pool(counted):
            self._loads[pool].remove([(call.job.job_name, call.seconds) for call in calls])
        self._changed.notify_all()

    def all(self) -> list[Attempt]:
        """Return the attempts in flight."""
        with self._changed:
            return list(self._attempts.values())

    def count_outcomes_to_hold(self, pool: str) -> int:
        """Return how many outcomes of a pool's jobs may wait to be written together."""
        return self._loads[pool].outcomes_to_hold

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

        The condition is checked whenever attempts are removed or their slots are freed.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._is_woken or condition(), timeout)
            self._is_woken = False
            return condition()

    def times_out(self, condition: Callable[[], bool], *, timeout: float) -> bool:
        """Wait like ``wait_for``, but don't consume a wake-up. Return whether it timed out."""
        with self._changed:
            return not self._changed.wait_for(lambda: self._is_woken or condition(), timeout)

    def wait_until_none(self, *, timeout: float) -> bool:
        """Wait until nothing is in flight. Return False after ``timeout`` seconds."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._attempts, timeout)

    def __len__(self) -> int:
        return len(self._attempts)


def _calls_by_pool(attempts: Iterable[Attempt]) -> ItemsView[str, list[Attempt]]:
    """Group the attempts that take a slot by pool. In a chunk, only the first takes one."""
    calls: defaultdict[str, list[Attempt]] = defaultdict(list)
    for attempt in attempts:
        # The first test only saves a call for each ordinary job.
        if not attempt.chunk or attempt.takes_slot:
            calls[attempt.pool].append(attempt)
    return calls.items()
