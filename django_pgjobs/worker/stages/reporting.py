"""Reporting: logs, signals and metrics say only what the database has recorded."""

from __future__ import annotations

from ...states import Outcome
from ...store.finish.finishing import UnsuccessfulEnding
from ...store.monitoring.statistics import SUSPENDED
from ..attempts import Attempt
from ..finish.success_lines import find_success_limit
from .interface import FinishContext, RecordedAttempt


def report(finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
    """Queue each attempt's log line and signals for the report thread."""
    limit = find_success_limit()
    if limit and limit.applies_early():
        for record in recorded:
            is_success = record.stored.outcome == Outcome.COMPLETED
            if is_success and record.attempt.report and not limit.admit():
                record.attempt.report = None
    for record in recorded:
        finish_context.reports.submit(record.attempt, record.stored)


def measure(finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
    """Count the attempts for the metrics and the admin's charts."""
    endings: list[tuple[Attempt, str, str]] = []
    for record in recorded:
        if isinstance(record.outcome, UnsuccessfulEnding):
            outcome = _measured_outcome(record.outcome, record.stored.outcome)
            endings.append((record.attempt, outcome, record.reported_status))
        else:
            endings.append((record.attempt, record.stored.outcome, record.stored.status))
    finish_context.measurements.note_endings(endings)


def _measured_outcome(ending: UnsuccessfulEnding, stored: Outcome) -> str:
    """Return the outcome for the metrics.

    A real snooze, the retry of a failed step and a workflow's suspension are all stored as a
    snooze, but the metrics count them separately.
    """
    if stored == Outcome.SNOOZED:
        if ending.retries_without_counting:
            # A step has failed, and is retried without counting the attempt.
            return Outcome.FAILED
        if ending.is_suspension:
            return SUSPENDED
    return stored
