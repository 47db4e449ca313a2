"""Reporting: logs, signals and metrics say only what the database has recorded."""

from __future__ import annotations

from ...states import Outcome
from ...store.finish import UnsuccessfulEnding
from ...store.monitoring.statistics import SUSPENDED
from .finishing import FinishContext, RecordedAttempt


def report(finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
    """Queue each attempt's log line and signals for the report thread."""
    for item in recorded:
        finish_context.reports.submit(item.attempt, item.stored)


def measure(finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
    """Count the attempts for the metrics and the admin's charts."""
    finish_context.measurements.note_endings(
        [(item.attempt, _measured_outcome(item), item.reported_status) for item in recorded]
    )


def _measured_outcome(item: RecordedAttempt) -> str:
    """Tell the three kinds of ending apart that are stored as a snooze."""
    if isinstance(item.outcome, UnsuccessfulEnding) and item.stored.outcome == Outcome.SNOOZED:
        if item.outcome.retries_call:
            return Outcome.FAILED
        if item.outcome.is_suspension:
            return SUSPENDED
    return item.stored.outcome
