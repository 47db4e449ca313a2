"""The interface of stages: what they work on, and how an integration adds its own.

An *integration* is a higher layer, such as Celery or the outbox, which the worker can't import. So
a job's definition names an ``IntegrationStages`` class by its import path, and ``Integrations``
loads and calls it. This is not a public API.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol

import psycopg
from django.utils.module_loading import import_string

from ...definitions.integrations import stages_path
from ...definitions.registry import Registry
from ...states import JobStatus
from ...store.claim.claiming import ClaimedJob
from ...store.execute import Executor, JobId, WorkerId
from ...store.finish.finishing import AttemptOutcome, EndedJob, UnsuccessfulEnding
from ...store.gates.admission import Refusal
from ..attempts import Attempt
from ..declarations import Declarations
from ..finish.measurements import Measurements
from ..finish.outcome_counter import OutcomeCounter
from ..finish.reports import ReportThread
from ..options import WorkerOptions
from ..run.outcomes.reporting import is_expected_failure

if TYPE_CHECKING:
    from .limits import GateLocks

Connection = psycopg.Connection[Any]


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

    connection: Connection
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


@dataclass(frozen=True, slots=True, kw_only=True)
class FinishContext:
    """The parts of a worker that these stages use."""

    worker_id: WorkerId
    outcome_counter: OutcomeCounter
    measurements: Measurements
    reports: ReportThread
    integrations: Integrations


@dataclass(slots=True)
class PendingEnding:
    """An unsuccessful attempt that is about to be written. A stage may replace its ``ending``."""

    job: ClaimedJob
    ending: UnsuccessfulEnding


@dataclass(slots=True)
class RecordedAttempt:
    """An attempt whose outcome is in the database.

    Attributes:
        outcome: What the handler did.
        stored: What the database made of that, such as a retry or a dead job.
        is_counted_for_breaker: An integration has already counted it for its circuit breaker.
    """

    attempt: Attempt
    outcome: AttemptOutcome
    stored: EndedJob
    is_counted_for_breaker: bool = False

    @property
    def reported_status(self) -> JobStatus:
        """The job's status for metrics and exit codes.

        After an expected error, it is FAILED even if the job is dead, so that no one is alerted.
        """
        return JobStatus.FAILED if is_expected_failure(self.outcome) else self.stored.status


class ExcludedQueues(Protocol):
    """The queues of one database that a worker without ``--queues`` leaves to other workers."""

    #: Those that are known at startup.
    declared: frozenset[str]

    def drop_excluded(self, connection: Executor, queues: Iterable[str]) -> list[str]:
        """Return those of some newly discovered queues that this worker should serve."""


class IntegrationStages:
    """One integration's stages, which its handlers name with ``with_worker_stages``.

    They run for each claim or batch that has one of its jobs, and must leave the other jobs alone.
    Each claimer and each finisher has its own instance.
    """

    def find_excluded_queues(
        self, options: WorkerOptions, registry: Registry
    ) -> ExcludedQueues | None:
        """At startup, return the queues that the integration's own workers serve, if any."""
        return None

    def check(self, claim: PendingClaim) -> None:
        """Take part in ``check_claim``."""

    def before_write(
        self, finish_context: FinishContext, connection: Connection, endings: list[PendingEnding]
    ) -> None:
        """Take part in ``before_write``."""

    def after_write(self, finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
        """Take part in ``after_write``."""


class Integrations:
    """Runs the stages of the integrations that some jobs belong to. For one thread."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._by_path: dict[str, IntegrationStages] = {}

    def find_excluded_queues(self, options: WorkerOptions) -> ExcludedQueues | None:
        """Return the queues that one of the declared jobs' integrations serves itself, if any."""
        for stages in self._find({definition.name for definition in self._registry}):
            if excluded := stages.find_excluded_queues(options, self._registry):
                return excluded
        return None

    def check(self, claim: PendingClaim) -> None:
        """Run each integration's ``check``."""
        for stages in self._find({job.job_name for job in claim.jobs}):
            stages.check(claim)

    def before_write(
        self, finish_context: FinishContext, connection: Connection, endings: list[PendingEnding]
    ) -> None:
        """Run each integration's ``before_write``."""
        for stages in self._find({pending.job.job_name for pending in endings}):
            stages.before_write(finish_context, connection, endings)

    def after_write(self, finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
        """Run each integration's ``after_write``."""
        for stages in self._find({record.attempt.job.job_name for record in recorded}):
            stages.after_write(finish_context, recorded)

    def _find(self, job_names: set[str]) -> list[IntegrationStages]:
        definitions = filter(None, map(self._registry.peek, job_names))
        paths = sorted(set(filter(None, map(stages_path, definitions))))
        for path in paths:
            if path not in self._by_path:
                self._by_path[path] = import_string(path)()
        return [self._by_path[path] for path in paths]
