"""Outcomes for a worker to count, and the counts that it has stored."""

from __future__ import annotations

from django_pgjobs.states import Outcome
from django_pgjobs.store.claim.claiming import ClaimedJob
from django_pgjobs.store.finish.finishing import UnsuccessfulEnding
from django_pgjobs.store.monitoring.statistics import read_history


def totals(connection):
    """Return the sums of the last hour."""
    (hour,) = read_history(connection)
    return sum(hour.started), sum(hour.completed), sum(hour.failed), sum(hour.dead)


def ending(outcome=Outcome.FAILED, **values):
    return UnsuccessfulEnding(id=1, fence_token=1, outcome=outcome, **values)


def claimed(name):
    return ClaimedJob(1, name, 0, "default", 0, 0, 1, 1, 3, 1, "{}", 1, None)


def counts(connection):
    query = (
        "SELECT subject, sum(successes), sum(failures) FROM outcome_counts GROUP BY 1 ORDER BY 1"
    )
    return connection.execute(query).fetchall()
