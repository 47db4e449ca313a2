"""Reporting: logs, signals and metrics say only what the database has recorded."""

from __future__ import annotations

from ...states import Outcome
from ...store.finish import UnsuccessfulEnding
from ...store.monitoring.statistics import SUSPENDED
from .finishing import FinishContext, RecordedAttempt


def report(finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
    """Queue each attempt's log line and signals for the report thread."""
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
    """Return the outcome for the metrics, which tell apart three endings stored as a snooze."""
    if isinstance(record.outcome, UnsuccessfulEnding) and record.stored.outcome == Outcome.SNOOZED:
        if record.outcome.retries_call:
            return Outcome.FAILED
        if record.outcome.is_suspension:
            return SUSPENDED
    return record.stored.outcome
