"""Admission control: decide which claimed jobs may start, by group, pause, breaker and limits.

::

    claim ──> next in its group? ──> not paused and  ──> permits from all its limits? ──> starts
                     │               breaker closed?               │
                     │ no                 │ no                     │ no
                     └────────────────────┴─────> blocked <────────┘

A blocked job holds no slot, and claims skip it until it is unblocked.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import Any, Final

import psycopg
from psycopg import errors

from ... import signals
from ...definitions.declarations import settle_attempts
from ...producer.gates.unblocking import cancel_late_children
from ...schema.gate_names import BREAKER, GROUP, SUPERSEDED
from ...store.breakers import check_breakers
from ...store.children import check_children
from ...store.claim import ClaimedJob
from ...store.execute import JobId, WorkerId
from ...store.expiry import expire_retries, find_late_retries
from ...store.gates.admission import (
    GATE_LOCK_TIMEOUT,
    Entry,
    Refusal,
    admit_by_groups,
    admit_by_limits,
    block_jobs,
    reserve_limits,
)
from ...store.keys import keep_debounced
from ...store.replacement import find_superseded
from ..debounce import update_outdated
from ..declarations import Declarations
from ..unblocker import StrayFinder, Unblocker, gate_arguments
from ..webhooks import find_url_breaker

logger = logging.getLogger("django_pgjobs.worker")

Connection = psycopg.Connection[Any]

#: After a lock timeout at a gate: the shorter timeout for later locks, and its seconds in force.
_SHORT_LOCK_TIMEOUT: Final = "100ms"
_SHORT_TIMEOUT_FOR: Final = 60.0

#: Maximum size of a claim that is enlarged to get past blocked jobs.
_MAX_REACH: Final = 200


@dataclass(kw_only=True)
class Admission:
    """Lets claimed jobs start, or blocks them at a gate. For the claimer's thread.

    Attributes:
        room_in: Returns how many jobs the worker may claim from a queue, including prefetch.
        release: Requeues jobs that can neither start nor be blocked, because their row is locked
            or their cancellation was requested.
        find_slow: Returns the last of some jobs, if they would wait too long for a slot.
        prefetches: If False, no claim exceeds the room: admitted jobs would wait for a slot.
    """

    declared: Declarations
    worker_id: WorkerId
    unblocker: Unblocker
    room_in: Callable[[str], int]
    release: Callable[[list[ClaimedJob]], object]
    find_slow: Callable[[list[ClaimedJob]], list[ClaimedJob]] = lambda jobs: []
    prefetches: bool = True
    _reach: int = 0
    _short_timeout_until: float = 0.0

    def __post_init__(self) -> None:
        self._strays = StrayFinder(self.declared.registry)

    def prepare(self, connection: Connection) -> None:
        """Store what is newly declared, and unblock jobs whose limits have permits."""
        self.declared.store_if_due(connection)
        self.unblocker.unblock_due(connection)
        self._strays.look(connection)

    def room(self, queue: str) -> int:
        """Return how many jobs to claim from ``queue``.

        If no job of the last claim could start, this is more than the worker has slots for.
        Otherwise it would work through thousands of jobs to be blocked one at a time.
        """
        room = self.room_in(queue)
        return max(room, self._reach) if room > 0 else room

    def admit(
        self, connection: Connection, jobs: list[ClaimedJob], *, is_bypass: bool = False
    ) -> list[ClaimedJob]:
        """Return the jobs that may start, and block the rest. ``jobs`` is ordered by urgency.

        A bypass claims only what has room, even if its queue has none.
        """
        jobs = self._without_late(connection, jobs)
        refusals = self._ask(connection, jobs)
        admitted = [job for job in jobs if job.id not in refusals]
        if self._reach and admitted and not is_bypass:
            # The claim was enlarged. Other workers can run the ungated jobs that have no room.
            room = self.room_in(admitted[0].queue_name)
            admitted = admitted[:room] + [job for job in admitted[room:] if job.gates]
        if slow := self.find_slow(admitted):
            admitted = admitted[: -len(slow)]
        if len(admitted) < len(jobs):
            kept = {job.id for job in admitted}
            self._block(connection, [job for job in jobs if job.id not in kept], refusals)
            self.unblocker.wake_others(connection, jobs[0].queue_name, len(slow))
        if self.prefetches and not is_bypass:
            self._reach = 0 if admitted else min(2 * len(jobs), _MAX_REACH)
        if debounced := self.declared.debounced:
            update_outdated(connection, [job.id for job in jobs if job.job_name in debounced])
            if starting := [job.id for job in admitted if job.job_name in debounced]:
                keep_debounced(connection, starting)
        return admitted

    def requeue(self, connection: Connection, jobs: list[ClaimedJob]) -> None:
        """Undo the claims of jobs of one queue before any gate counts them, for other workers."""
        self._block(connection, jobs, {})
        if debounced := self.declared.debounced:
            update_outdated(connection, [job.id for job in jobs if job.job_name in debounced])
        self.unblocker.wake_others(connection, jobs[0].queue_name, len(jobs))

    def _without_late(self, connection: Connection, jobs: list[ClaimedJob]) -> list[ClaimedJob]:
        """Cancel the jobs that should be gone by now, without an attempt. Return the rest."""
        # Children that cancel(children=True) couldn't see.
        children = {job.id: job for job in jobs if job.meta and '"workflows"' in job.meta}
        if children and (orphaned := check_children(connection, children)):
            self._block(connection, [children[job_id] for job_id in orphaned], {})
            cancel_late_children(connection, orphaned)
            jobs = [job for job in jobs if job.id not in orphaned]
        # Retries that have expired since maintenance looked.
        repeats = {job.id: job for job in jobs if job.claims > 1}
        if late := find_late_retries(connection, repeats):
            self._block(connection, [repeats[job_id] for job_id in late], {})
            if expired := expire_retries(connection, limit=len(late)):
                signals.jobs_cancelled.send_robust(None, job_ids=expired, reason="expired")
            jobs = [job for job in jobs if job.id not in late]
        return jobs

    def _ask(self, connection: Connection, jobs: Sequence[ClaimedJob]) -> dict[JobId, Refusal]:
        self.declared.load(connection, {job.job_name for job in jobs})
        for job in jobs:
            if job.meta:
                settle_attempts(job, self.declared.registry.peek(job.job_name))
        _refuse_superseded(connection, jobs)
        self._check_breakers(connection, jobs)
        refusals = {job.id: Refusal(job.id, job.refused_by) for job in jobs if job.refused_by}
        # Check groups even behind an open breaker: only a group's next job can be the probe.
        groups = [
            Entry(job.id, job.fence_token, f"{GROUP}{job.tenant_id}/{job.group_key}")
            for job in jobs
            if job.group_key is not None and job.refused_by != SUPERSEDED
        ]
        # Including those of refused jobs: one may have been unblocked to use a free permit, which
        # must then go to the next job in line.
        limited = [job for job in jobs if job.job_name in self.declared.limited]
        limits = [entry for job in limited for entry in self._limits_of(job)]
        if not groups and not limits:
            return refusals
        _note_gates(jobs, groups + limits)
        if groups:
            refusals |= self._ask_gates(admit_by_groups, connection, jobs, groups)
        # Limits come after groups, so that no job holds a permit while it waits for its group.
        if limits := [entry for entry in limits if entry.id not in refusals]:
            closed = self._ask_gates(admit_by_limits, connection, jobs, limits)
            self._note_missing(jobs, closed)
            _reserve(connection, limits, closed)
            refusals |= closed
        return refusals

    def _ask_gates(
        self,
        admit: Callable[..., list[Refusal]],
        connection: Connection,
        jobs: Sequence[ClaimedJob],
        entries: Sequence[Entry],
    ) -> dict[JobId, Refusal]:
        """Return the gates' refusals. If another session holds their locks, refuse all entries."""
        uses_full_timeout = monotonic() >= self._short_timeout_until
        timeout = GATE_LOCK_TIMEOUT if uses_full_timeout else _SHORT_LOCK_TIMEOUT
        try:
            refused = admit(connection, entries, timeout=timeout)
            return {refusal.id: refusal for refusal in refused}
        except errors.LockNotAvailable:
            self._short_timeout_until = monotonic() + _SHORT_TIMEOUT_FOR
        if uses_full_timeout:
            logger.warning(
                "Jobs with limits or groups are waiting for a lock held by another session. Check "
                "pg_locks for advisory locks with classid 1785160052, and for locked tables."
            )
        refusals = {entry.id: Refusal(entry.id, entry.gate) for entry in entries}
        # Leave unblocking to the maintenance process: retrying right away would hit the same lock.
        _note_gates([job for job in jobs if job.id in refusals], [])
        return refusals

    def _check_breakers(self, connection: Connection, jobs: Sequence[ClaimedJob]) -> None:
        """Check keyed breakers. The claim only checks breakers that cover all jobs of a name."""
        guarded = {}
        names = {}
        declared = {}
        for job in jobs:
            definition = self.declared.guarded.get(job.job_name)
            if definition and definition.breaker and not job.refused_by:
                arguments = gate_arguments(definition, job)
                job.breaker = definition.breaker.name_for(job.tenant_id, arguments)
                names[job.id] = job.breaker
                job.url_breaker = find_url_breaker(job)
                guarded[job.id] = job
                declared[job.id] = definition.breaker.name
        if not guarded:
            return
        for watched in check_breakers(connection, names, declared):
            job = guarded[watched.id]
            job.is_watched = watched.is_watched
            job.is_probing_all = watched.is_probing_all
            if watched.is_held:
                job.refused_by = f"{BREAKER}{job.breaker}"
            if job.url_breaker:
                job.url_breaker.is_host_open = watched.is_open
        _check_url_breakers(connection, guarded, declared)

    def _note_missing(self, jobs: Sequence[ClaimedJob], refusals: Mapping[JobId, Refusal]) -> None:
        """Redeclare limits that have no row, and leave their jobs to the maintenance process.

        It unblocks them a second later. This worker would do so right away, to no effect.
        """
        missing = {
            refusal.id: refusal.gate for refusal in refusals.values() if not refusal.has_row
        }
        if not missing:
            return
        for job in jobs:
            job.gates = [gate for gate in job.gates if gate != missing.get(job.id)]
        self.declared.note_missing_limit()

    def _limits_of(self, job: ClaimedJob) -> list[Entry]:
        definition = self.declared.limited[job.job_name]
        arguments = gate_arguments(definition, job)
        attempt = (job.id, job.fence_token)
        return [
            Entry(*attempt, limit.gate_of(job.tenant_id, arguments), limit.cost_of(arguments))
            for limit in definition.limits
        ]

    def _block(
        self, connection: Connection, jobs: Sequence[ClaimedJob], refusals: dict[JobId, Refusal]
    ) -> None:
        """Undo the claims of jobs. Those without a refusal become pending again."""
        reasons = [refusals.get(job.id) or Refusal(job.id, None) for job in jobs]
        tokens = [job.fence_token for job in jobs]
        blocked = set(block_jobs(connection, reasons, tokens, worker_id=self.worker_id))
        if left := [job for job in jobs if job.id not in blocked]:
            self.release(left)
        # A gate may have opened just before these jobs were blocked, and another job may be able
        # to use a permit that they could not.
        self.unblocker.unblock_after(connection, jobs)
        if any(job.refused_by == SUPERSEDED for job in jobs):
            self.unblocker.unblock(connection, {SUPERSEDED: 0})


def _reserve(
    connection: Connection, limits: Sequence[Entry], closed: Mapping[JobId, Refusal]
) -> None:
    """Reserve permits for blocked jobs that have several limits, so that they do not starve."""
    # A refusal without a cost came from a lock timeout, not from a limit.
    refused = [
        entry for entry in limits if entry.id in closed and closed[entry.id].cost is not None
    ]
    counts = Counter(entry.id for entry in refused)
    if entries := [entry for entry in refused if counts[entry.id] > 1]:
        reserve_limits(connection, entries, closed)


def _note_gates(jobs: Sequence[ClaimedJob], entries: Sequence[Entry]) -> None:
    gates: dict[int, list[str]] = {}
    for entry in entries:
        gates.setdefault(entry.id, []).append(entry.gate)
    for job in jobs:
        job.gates = gates.get(job.id, [])


def _check_url_breakers(
    connection: Connection, jobs: Mapping[JobId, ClaimedJob], declared: Mapping[JobId, str]
) -> None:
    """Block webhooks at their URL's breaker rather than their host's, which they can't probe."""
    urls = {job.id: job.url_breaker for job in jobs.values() if job.url_breaker}
    if not urls:
        return
    names = {job_id: url.name for job_id, url in urls.items()}
    for watched in check_breakers(connection, names, declared):
        url = urls[watched.id]
        url.is_watched = watched.is_watched
        url.is_open = watched.is_open
        if watched.is_held:
            jobs[watched.id].refused_by = f"{BREAKER}{url.name}"


def _refuse_superseded(connection: Connection, jobs: Sequence[ClaimedJob]) -> None:
    """Mark the jobs that are superseded. An ordinary job's first claim needs no query."""
    suspects = {
        job.id: job for job in jobs if job.claims > 1 or (job.meta and '"key_gate"' in job.meta)
    }
    if not suspects:
        return
    for job_id in find_superseded(connection, suspects):
        suspects[job_id].refused_by = SUPERSEDED
