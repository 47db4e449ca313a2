"""What the stages of finishing work on."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import psycopg

from ...states import JobStatus
from ...store.claim import ClaimedJob
from ...store.execute import WorkerId
from ...store.finish import AttemptOutcome, EndedJob, UnsuccessfulEnding
from ..attempts import Attempt
from ..finish.measurements import Measurements
from ..finish.outcome_counter import OutcomeCounter
from ..finish.reports import ReportThread
from ..run.outcomes.reporting import is_expected_failure

if TYPE_CHECKING:
    from .integrations import Integrations

Connection = psycopg.Connection[Any]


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
