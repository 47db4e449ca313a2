"""What the stages of admission work on."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import psycopg

from ...store.claim import ClaimedJob
from ...store.execute import JobId
from ...store.gates.admission import Refusal
from ..declarations import Declarations

if TYPE_CHECKING:
    from .integrations import Integrations
    from .limits import GateLocks


@dataclass(slots=True, kw_only=True)
class PendingClaim:
    """The jobs of one claim, and why some of them must not start.

    Attributes:
        jobs: The most urgent one comes first. Refused jobs stay in the list.
        declared: What the worker's code declares. ``declared.registry`` has the definitions.
        has_one_thread: The worker's thread pool runs one job at a time.
        undo: Makes claimed jobs pending again, without counting an attempt.
        refusals: The gate at which each refused job will be blocked.
        open_breakers: The jobs' keyed circuit breakers that are open or half-open.
        admitted: The jobs that start. Empty until all checks are done.
    """

    connection: psycopg.Connection[Any]
    jobs: list[ClaimedJob]
    declared: Declarations
    has_one_thread: bool
    integrations: Integrations
    gate_locks: GateLocks
    undo: Callable[[list[ClaimedJob]], None]
    refusals: dict[JobId, Refusal]
    open_breakers: set[str] = field(default_factory=set)
    admitted: Sequence[ClaimedJob] = ()

    def drop(self, ids: Collection[JobId]) -> None:
        """Make these jobs pending again, and hide them from the later stages.

        The next claim takes them again, unless the stage now cancels or delays them.
        """
        by_id = {job.id: job for job in self.jobs}
        self.undo([by_id[job_id] for job_id in ids])
        self.jobs = [job for job in self.jobs if job.id not in ids]

    def refuse(self, job: ClaimedJob, gate: str) -> None:
        """Block a job at one of the gates of ``schema/gate_names.py``, until that gate opens."""
        job.refused_by = gate
        self.refusals[job.id] = Refusal(job.id, gate)
