"""Admission control: which claimed jobs may begin, by their circuit breaker, group and limits.

::

    claim ──> next of its group? ──> breaker closed? ──> room at all its limits? ──> begins
                     │ no                 │ no                     │ no
                     └────────────────────┴──> steps aside <───────┘

A job that steps aside is blocked, and in nobody's way, until it is unblocked.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any, Final

import psycopg
from psycopg import errors

from ...definitions.registry import Registry
from ...store.breakers import check_breakers
from ...store.claim import ClaimedJob
from ...store.execute import JobId, WorkerId
from ...store.gates.admission import (
    GATE_LOCK_TIMEOUT,
    Entry,
    Refusal,
    admit_by_groups,
    admit_by_limits,
    block_jobs,
    declare_limits,
    reserve_limits,
)
from ...store.gates.hooks import DeclaredHook, declare_hooks
from ...store.gates.names import BREAKER, GROUP
from ..unblocker import StrayFinder, Unblocker
from .outdated import update_outdated

logger = logging.getLogger("django_pgjobs.worker")

#: After a lock timeout at a gate: the wait for the next locks, and for how many seconds.
_SHORT_LOCK_TIMEOUT: Final = "100ms"
_IMPATIENT_FOR: Final = 60.0

#: Seconds between two tries to write what the code declares.
_DECLARE_EVERY: Final = 5.0

#: Most jobs of a claim that looks for one that may begin.
_REACH_AT_MOST: Final = 200


class Admission:
    """Lets claimed jobs begin, or has them wait in line. For the claimer's thread.

    Args:
        registry: names the limits of each job. It may grow while the worker runs.
        worker_id: of the worker.
        unblocker: looks for others to begin where a job has stepped aside.
        room: returns how many jobs of a queue the worker may claim, prefetched ones included.
        release: called with jobs that can neither begin nor wait: their row is locked, or they
            are to be cancelled.
        hooks: returns those that the code declares, to be written before their jobs begin.
    """

    def __init__(
        self,
        *,
        registry: Registry,
        worker_id: WorkerId,
        unblocker: Unblocker,
        room: Callable[[str], int],
        release: Callable[[list[ClaimedJob]], None],
        hooks: Callable[[], Sequence[DeclaredHook]] = list,
    ) -> None:
        self._worker_id = worker_id
        self._unblocker = unblocker
        self._strays = StrayFinder(registry)
        self._room = room
        self._release = release
        self._registry = registry
        self._read_hooks = hooks
        self._read_registry()
        self._reach = 0
        self._impatient_until = 0.0

    def _read_registry(self) -> None:
        # First: what is added from now on is read the next time.
        self._version = self._registry.version
        self._limited = {one.name: one for one in self._registry if one.limits}
        self._debounced = {one.name for one in self._registry if one.debounce}
        self._guarded = {
            one.name: one for one in self._registry if one.breaker and one.breaker.has_keys
        }
        self._declared = self._limits = self._registry.limits()
        self._hooks = self._read_hooks()
        self._declare_at = 0.0

    def prepare(self, connection: psycopg.Connection[Any]) -> None:
        """Write what the code declares of limits and hooks, once; unblock jobs at limits."""
        if (self._limits or self._hooks) and monotonic() >= self._declare_at:
            self._declare_at = monotonic() + _DECLARE_EVERY
            self._declare(connection)
        self._unblocker.unblock_due(connection)
        self._strays.look(connection)

    def _declare(self, connection: psycopg.Connection[Any]) -> None:
        # Somebody may have locked a row: until it can be written, what is there holds.
        if self._limits:
            with suppress(errors.LockNotAvailable):
                locked = declare_limits(connection, self._limits)
                self._limits = [limit for limit in self._limits if limit.name in locked]
        if self._hooks:
            with suppress(errors.LockNotAvailable):
                declare_hooks(connection, self._hooks)
                self._hooks = []

    def opens_in(self) -> float | None:
        """Return the seconds until a limit has room again, if one is waited for."""
        return self._unblocker.due_in()

    def unblock_all(self, connection: psycopg.Connection[Any]) -> bool:
        """Unblock jobs at every gate; return whether there were any."""
        return self._unblocker.unblock_all(connection) > 0

    def room(self, queue: str) -> int:
        """Return how many jobs to claim from ``queue``.

        More than there are places for where no job of the last claim could begin: else thousands
        that have to wait would be looked at one by one.
        """
        room = self._room(queue)
        return max(room, self._reach) if room > 0 else room

    def admit(
        self, connection: psycopg.Connection[Any], jobs: list[ClaimedJob]
    ) -> list[ClaimedJob]:
        """Return which of some jobs, just claimed, may begin; have the others wait.

        Args:
            connection: of the claimer.
            jobs: the most urgent first.
        """
        refusals = self._ask(connection, jobs)
        if self._reach:
            refusals |= {job.id: Refusal(job.id, None) for job in self._surplus(jobs, refusals)}
        admitted = jobs
        if refusals:
            self._block_jobs(connection, [job for job in jobs if job.id in refusals], refusals)
            admitted = [job for job in jobs if job.id not in refusals]
        self._reach = 0 if admitted else min(2 * len(jobs), _REACH_AT_MOST)
        if self._debounced:
            update_outdated(
                connection, [job.id for job in jobs if job.job_name in self._debounced]
            )
        return admitted

    def _surplus(
        self, jobs: Sequence[ClaimedJob], refusals: Container[JobId]
    ) -> Iterator[ClaimedJob]:
        """Yield the jobs without gates for which the worker has no place: others may have one."""
        room = {queue: self._room(queue) for queue in {job.queue_name for job in jobs}}
        for job in jobs:
            if job.id not in refusals:
                room[job.queue_name] -= 1
                if room[job.queue_name] < 0 and not job.gates:
                    yield job

    def _load(self, connection: psycopg.Connection[Any], jobs: Sequence[ClaimedJob]) -> None:
        """Import the modules of jobs that are not known yet, and write what they declare.

        Here and not in the thread that runs the handler: there it is too late for a limit.
        """
        for name in {job.job_name for job in jobs}:
            self._registry.load(name)
        if self._version != self._registry.version:
            self._read_registry()
            self._declare(connection)

    def _ask(
        self, connection: psycopg.Connection[Any], jobs: Sequence[ClaimedJob]
    ) -> dict[JobId, Refusal]:
        self._load(connection, jobs)
        self._check_breakers(connection, jobs)
        refusals = {job.id: Refusal(job.id, job.refused_by) for job in jobs if job.refused_by}
        # Also behind an open breaker: only the next of a group could be its probe.
        groups = [
            Entry(job.id, job.fence_token, f"{GROUP}{job.tenant_id}/{job.group_key}")
            for job in jobs
            if job.group_key is not None
        ]
        limits = [
            entry
            for job in jobs
            if job.job_name in self._limited and job.id not in refusals
            for entry in self._limits_of(job)
        ]
        if not groups and not limits:
            return refusals
        _note_gates(jobs, groups + limits)
        if groups:
            refusals |= self._ask_gates(admit_by_groups, connection, jobs, groups)
        # Only who has its turn: nobody holds a limit while it waits for its group.
        limits = [entry for entry in limits if entry.id not in refusals]
        if limits:
            closed = self._ask_gates(admit_by_limits, connection, jobs, limits)
            self._note_missing(jobs, closed)
            _reserve(connection, limits, closed)
            refusals |= closed
        return refusals

    def _ask_gates(
        self,
        admit: Callable[..., list[Refusal]],
        connection: psycopg.Connection[Any],
        jobs: Sequence[ClaimedJob],
        entries: Sequence[Entry],
    ) -> dict[JobId, Refusal]:
        """Return the refusals of gates; of all entries, if another session keeps their locks."""
        is_patient = monotonic() >= self._impatient_until
        timeout = GATE_LOCK_TIMEOUT if is_patient else _SHORT_LOCK_TIMEOUT
        try:
            return {one.id: one for one in admit(connection, entries, timeout=timeout)}
        except errors.LockNotAvailable:
            self._impatient_until = monotonic() + _IMPATIENT_FOR
        if is_patient:
            logger.warning(
                "Jobs with limits or groups wait for a lock of another session. Look in pg_locks "
                "for advisory locks with the classid 1785160052, and for locked tables."
            )
        refusals = {one.id: Refusal(one.id, one.gate) for one in entries}
        # Left to maintenance: this worker would unblock them at once, and in vain.
        _note_gates([job for job in jobs if job.id in refusals], [])
        return refusals

    def _check_breakers(
        self, connection: psycopg.Connection[Any], jobs: Sequence[ClaimedJob]
    ) -> None:
        """Find the breakers with keys: a claim knows only those that hold all jobs of a name."""
        guarded = {
            job.id: job for job in jobs if job.job_name in self._guarded and not job.refused_by
        }
        if not guarded:
            return
        names, declared = {}, {}
        for job in guarded.values():
            definition = self._guarded[job.job_name]
            if definition.breaker is not None:
                arguments = definition.encoded_arguments(job.payload)
                job.breaker = definition.breaker.name_for(job.tenant_id, arguments)
                names[job.id], declared[job.id] = job.breaker, definition.breaker.name
        for watched in check_breakers(connection, names, declared):
            job = guarded[watched.id]
            job.is_watched, job.is_probing_all = watched.is_watched, watched.is_probing_all
            if watched.is_held:
                job.refused_by = f"{BREAKER}{job.breaker}"

    def _note_missing(self, jobs: Sequence[ClaimedJob], refusals: Mapping[JobId, Refusal]) -> None:
        """Write limits again that have no row; leave the jobs there to maintenance.

        It unblocks them a second later. This worker would do so at once, and in vain.
        """
        missing = {one.id: one.gate for one in refusals.values() if not one.has_row}
        if not missing:
            return
        for job in jobs:
            job.gates = [gate for gate in job.gates if gate != missing.get(job.id)]
        if not self._limits:
            # Somebody has deleted the row.
            self._limits, self._declare_at = self._declared, 0.0

    def _limits_of(self, job: ClaimedJob) -> list[Entry]:
        definition = self._limited[job.job_name]
        arguments = definition.encoded_arguments(job.payload)
        return [
            Entry(
                job.id,
                job.fence_token,
                limit.gate_of(job.tenant_id, arguments),
                limit.cost_of(arguments),
            )
            for limit in definition.limits
        ]

    def _block_jobs(
        self,
        connection: psycopg.Connection[Any],
        jobs: Sequence[ClaimedJob],
        refusals: dict[JobId, Refusal],
    ) -> None:
        aside = set(
            block_jobs(
                connection,
                [refusals[job.id] for job in jobs],
                [job.fence_token for job in jobs],
                worker_id=self._worker_id,
            )
        )
        left = [job for job in jobs if job.id not in aside]
        if left:
            self._release(left)
        # There may have been room before they were in line; and what one of them could not use,
        # another may.
        self._unblocker.unblock_after(connection, jobs)


def _reserve(
    connection: psycopg.Connection[Any], limits: Sequence[Entry], closed: Mapping[JobId, Refusal]
) -> None:
    """Keep refused jobs with several limits from starving."""
    # Without a cost, it is not a limit that has refused the job, but a lock timeout.
    refused = [one for one in limits if one.id in closed and closed[one.id].cost is not None]
    counts = Counter(one.id for one in refused)
    if entries := [one for one in refused if counts[one.id] > 1]:
        reserve_limits(connection, entries, closed)


def _note_gates(jobs: Sequence[ClaimedJob], entries: Sequence[Entry]) -> None:
    gates: dict[int, list[str]] = {}
    for entry in entries:
        gates.setdefault(entry.id, []).append(entry.gate)
    for job in jobs:
        job.gates = gates.get(job.id, [])
