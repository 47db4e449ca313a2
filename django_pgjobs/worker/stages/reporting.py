"""Reporting: logs, signals and metrics say only what the database has recorded."""

from __future__ import annotations

from ...states import Outcome
from ...store.finish import UnsuccessfulEnding
from ...store.monitoring.statistics import SUSPENDED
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
    finish_context.measurements.note_endings(
        [
            (record.attempt, _measured_outcome(record), record.reported_status)
            for record in recorded
        ]
    )


def _measured_outcome(record: RecordedAttempt) -> str:
    """Return the outcome for the metrics.

    A real snooze, the retry of a failed step and a workflow's suspension are all stored as a
    snooze, but the metrics count them separately.
    """
    if isinstance(record.outcome, UnsuccessfulEnding) and record.stored.outcome == Outcome.SNOOZED:
        if record.outcome.retries_without_counting:
            # A step has failed, and is retried without counting the attempt.
            return Outcome.FAILED
        if record.outcome.is_suspension:
            return SUSPENDED
    return record.stored.outcome
