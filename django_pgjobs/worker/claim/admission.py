"""Admission control: start the claimed jobs that pass every stage, and block the others.

``stages/__init__.py`` lists the checks. A blocked job holds no slot, and claims skip it until it
is unblocked.

The worker's *room* is how many more jobs it may claim. While every claimed job turns out to be
blocked, claims are *enlarged* beyond the room, to get past those jobs sooner.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import psycopg

from ...schema.gate_names import JOB, SUPERSEDED
from ...store.claim.claiming import ClaimedJob
from ...store.execute import JobId, WorkerId
from ...store.gates.admission import Refusal, block_jobs
from ..declarations import Declarations
from ..stages import check_claim, settle_claim
from ..stages.interface import Integrations, PendingClaim
from ..stages.limits import GateLocks, refund
from ..unblocker import StrayFinder, Unblocker

Connection = psycopg.Connection[Any]

#: Maximum size of a claim that is enlarged to get past blocked jobs.
_MAX_ENLARGED_SIZE: Final = 200


@dataclass(kw_only=True)
class Admission:
    """Lets claimed jobs start, or blocks them at a gate. For the claimer's thread.

    Attributes:
        room_in: Returns how many jobs the worker may claim from a queue, including prefetch.
        end_unstarted: Requeues jobs that can neither start nor be blocked, as their row is locked
            or their cancellation was requested.
        find_slow: Returns the jobs at the end of a list that would wait too long for a slot.
        prefetches: If False, no claim exceeds the room: admitted jobs would wait for a slot.
        has_one_thread: The worker's thread pool runs one job at a time.
    """

    declared: Declarations
    worker_id: WorkerId
    unblocker: Unblocker
    room_in: Callable[[str], int]
    end_unstarted: Callable[[list[ClaimedJob]], object]
    find_slow: Callable[[list[ClaimedJob]], list[ClaimedJob]] = lambda jobs: []
    prefetches: bool = True
    has_one_thread: bool = False
    #: The size of the next claim if that is enlarged, or else 0. See ``room``.
    _enlarged_size: int = 0

    def __post_init__(self) -> None:
        self._strays = StrayFinder(self.declared.registry)
        self._integrations = Integrations(self.declared.registry)
        self._gate_locks = GateLocks()

    def prepare(self, connection: Connection) -> None:
        """Store what is newly declared, and unblock jobs whose limits have permits."""
        self.declared.store_if_due(connection)
        self.unblocker.unblock_due(connection)
        # Also unblock jobs that wait at a limit that no longer applies to them.
        self._strays.look(connection)

    def room(self, queue: str, share: Callable[[int], int] = lambda room: room) -> int:
        """Return how many jobs to claim from ``queue``.

        That is usually the worker's room, reduced by ``share`` to the part that this queue may
        fill. If no job of the last claim could start, it is more than the worker has slots for.
        Otherwise the worker would get through thousands of jobs to be blocked one at a time.
        """
        room = share(self.room_in(queue))
        return max(room, self._enlarged_size) if room > 0 else room

    def admit(
        self, connection: Connection, jobs: list[ClaimedJob], *, is_by_name: bool = False
    ) -> list[ClaimedJob]:
        """Return the jobs that may start, and undo the others' claims.

        ``jobs`` is ordered by urgency. A claim by name (see ``by_name.py``) takes only jobs whose
        pool has room, even if their queue has none.
        """
        claim = self._new_claim(connection, jobs)
        # The stages add a refusal for each job that must be blocked, and may drop jobs.
        check_claim(claim)
        jobs = claim.jobs
        admitted = [job for job in jobs if job.id not in claim.refusals]
        was_enlarged = self._enlarged_size > 0 and not is_by_name
        if was_enlarged and admitted:
            room = self.room_in(admitted[0].queue_name)
            # Leave the jobs beyond the room to other workers. Keep those that already hold a
            # permit or their turn in a group, which ``job.gates`` shows.
            admitted = admitted[:room] + [job for job in admitted[room:] if job.gates]
        # Also leave to other workers the jobs that would wait too long for a slot here.
        if slow := self.find_slow(admitted):
            admitted = admitted[: -len(slow)]
        if len(admitted) < len(jobs):
            admitted_ids = {job.id for job in admitted}
            not_admitted = [job for job in jobs if job.id not in admitted_ids]
            self._unclaim(connection, not_admitted, claim.refusals)
            self.unblocker.wake_others(connection, jobs[0].queue_name, len(slow))
        # Double the next claim if no job of this one could start.
        if self.prefetches and not is_by_name:
            self._enlarged_size = 0 if admitted else min(2 * len(jobs), _MAX_ENLARGED_SIZE)
        claim.admitted = admitted
        # Let the stages finish their work, now that it is known which jobs start.
        settle_claim(claim)
        return admitted

    def requeue(self, connection: Connection, jobs: list[ClaimedJob]) -> None:
        """Return jobs of one queue to pending for other workers, before any gate counts them."""
        self._unclaim(connection, jobs, refusals={})
        settle_claim(self._new_claim(connection, jobs))
        self.unblocker.wake_others(connection, jobs[0].queue_name, len(jobs))

    def _new_claim(self, connection: Connection, jobs: list[ClaimedJob]) -> PendingClaim:
        return PendingClaim(
            connection=connection,
            jobs=jobs,
            declared=self.declared,
            has_one_thread=self.has_one_thread,
            integrations=self._integrations,
            gate_locks=self._gate_locks,
            undo=lambda dropped: self._unclaim(connection, dropped, refusals={}),
            # The claim's statement refuses jobs whose name is paused or has an open breaker.
            refusals={job.id: Refusal(job.id, job.refused_by) for job in jobs if job.refused_by},
        )

    def _unclaim(
        self, connection: Connection, jobs: Sequence[ClaimedJob], refusals: Mapping[JobId, Refusal]
    ) -> None:
        """Block the jobs that have a refusal, and make the others pending again."""
        # Return the permits that they have taken from rate limits.
        refund(connection, jobs)
        reasons = [refusals.get(job.id) or Refusal(job.id, None) for job in jobs]
        tokens = [job.fence_token for job in jobs]
        blocked = set(block_jobs(connection, reasons, tokens, worker_id=self.worker_id))
        if not_blocked := [job for job in jobs if job.id not in blocked]:
            self.end_unstarted(not_blocked)
        # A gate may have opened just before these jobs were blocked, and another job may be able
        # to use a permit that they could not.
        self.unblocker.unblock_after(connection, jobs)
        gates = {job.refused_by for job in jobs if job.refused_by}
        unchecked = [gate for gate in gates if gate == SUPERSEDED or gate.startswith(JOB)]
        self.unblocker.unblock(connection, dict.fromkeys(unchecked, 0))
