"""Statements for finished jobs that are deleted before the rest of the history.

A queue or a job name can have a shorter retention period than the history as a whole. Before its
jobs are deleted, ``keep_runs`` saves the few facts about them that schedules, redrives and the
health check still need.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from ..execute import Executor, JobId, execute, fetch_rows, fetch_values, run

#: How many run times are kept. The health check compares a running job with this many.
RUN_TIMES_KEPT: Final = 100


@dataclass(frozen=True, slots=True)
class EndedMember:
    """A finished job in a batch."""

    batch_id: int
    id: JobId
    completed_at: datetime


def list_finished_names(connection: Executor, *, after: str, limit: int) -> list[str]:
    """Return the next job names in the history."""
    params = {"after_name": after, "limit": limit}
    return fetch_values(connection, "maintain/list_finished_names", params)


def keep_runs(connection: Executor, ids: Sequence[JobId]) -> list[EndedMember]:
    """Save what schedules, redrives and the health check need of jobs about to be deleted."""
    params = {"ids": list(ids), "most": RUN_TIMES_KEPT}
    return fetch_rows(connection, "maintain/keep_runs", params, EndedMember)


def date_outcomes(connection: Executor, members: Sequence[EndedMember]) -> None:
    """Add the finish times of deleted jobs to the outcomes that are saved for their batches."""
    if not members:
        return
    params = {
        "batch_ids": [member.batch_id for member in members],
        "ids": [member.id for member in members],
        "times": [member.completed_at for member in members],
    }
    execute(connection, "maintain/date_outcomes", params)


def list_deleted_fallbacks(connection: Executor, ids: Collection[int]) -> dict[int, int]:
    """Map failed jobs and batches to a fallback that had started and was deleted early."""
    return dict(run(connection, "administer/list_deleted_fallbacks", {"ids": list(ids)}))


def prune_kept_runs(connection: Executor, *, retention: timedelta, limit: int) -> None:
    """Delete what ``keep_runs`` saved of jobs that finished before the retention period."""
    execute(connection, "maintain/prune_kept_runs", {"retention": retention, "limit": limit})
