"""Redrives: run jobs again that have ended without success.

A *key* is a job's unique key. ``aliases`` is JSON text that maps a job name to all its names,
because a job that was enqueued under a former name may hold the key too.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from ..execute import (
    Executor,
    JobId,
    execute,
    fetch_row,
    fetch_rows,
    fetch_values,
    run,
)
from .administer import RenamedJob


@dataclass(frozen=True, slots=True)
class RedrivenJob:
    """A dead or cancelled job that ``redrive_jobs`` has found.

    Attributes:
        is_redriven: False if it stays as it was, because its key is taken.
        is_dependent: it was cancelled because of its parents.
        has_run: it had started before it ended.
    """

    id: JobId
    tenant_id: int
    queue_name: str
    is_redriven: bool
    is_dependent: bool
    has_run: bool
    batch_id: int | None


@dataclass(frozen=True, slots=True)
class RedriveCheck:
    """A dead or cancelled job, the key that it needs, and the job that is in its way, if any.

    ``is_erased`` means that its arguments were erased, so it can't be redriven.
    """

    id: JobId
    is_erased: bool
    key: str | None
    holder_id: JobId | None
    is_superseded: bool


@dataclass(frozen=True, slots=True)
class OutcomeCounts:
    """The number of redriven jobs with each outcome. Each job is counted once.

    Attributes:
        cancelled: jobs that were cancelled or deleted.
        retrying: unfinished jobs that have failed another attempt.
        snoozed: jobs that have started and postponed themselves, such as waiting workflows.
        untried: jobs that are waiting for their first attempt, or running it.
    """

    completed: int = 0
    dead: int = 0
    cancelled: int = 0
    retrying: int = 0
    snoozed: int = 0
    untried: int = 0

    @property
    def failed(self) -> int:
        """The jobs that have failed again, whether or not another attempt follows."""
        return self.dead + self.retrying

    @property
    def undecided(self) -> int:
        """The unfinished jobs that haven't failed again."""
        return self.snoozed + self.untried

    @property
    def unfinished(self) -> int:
        """The jobs that may still complete."""
        return self.retrying + self.undecided


def redrive_jobs(
    connection: Executor, ids: Sequence[JobId], aliases: str = "{}"
) -> list[RedrivenJob]:
    """Make dead and cancelled jobs pending again."""
    params = {"ids": list(ids), "aliases": aliases}
    return fetch_rows(connection, "administer/redrive_jobs", params, RedrivenJob)


def check_redrives(connection: Executor, ids: Sequence[JobId], aliases: str) -> list[RedriveCheck]:
    """Read what would keep jobs from a redrive."""
    params = {"ids": list(ids), "aliases": aliases}
    return fetch_rows(connection, "administer/check_redrives", params, RedriveCheck)


def find_expiring_jobs(
    connection: Executor, ids: Sequence[JobId], *, at: datetime | str | None
) -> list[JobId]:
    """Return the jobs that expire by a time."""
    return fetch_values(connection, "administer/find_expiring_jobs", {"ids": list(ids), "at": at})


def find_taken_keys(
    connection: Executor, jobs: Sequence[RenamedJob], *, name: str, aliases: str
) -> dict[JobId, bool]:
    """Return the jobs that can't have their keys under a new job name.

    Each maps to True if it would be superseded, and to False if another job holds the key.
    """
    ids = [job.id for job in jobs]
    keys = [job.idempotency_key for job in jobs]
    params = {"ids": ids, "keys": keys, "job_name": name, "aliases": aliases}
    return dict(run(connection, "administer/find_taken_keys", params))


def count_redrive_outcomes(
    connection: Executor, ids: Sequence[int], *, since: datetime
) -> OutcomeCounts:
    """Count the outcomes of redriven jobs."""
    params = {"ids": list(ids), "since": since}
    return fetch_row(connection, "administer/count_redrive_outcomes", params, OutcomeCounts)


def mark_offboarded(connection: Executor, ids: Sequence[JobId]) -> None:
    """Keep finished jobs from being reported, and from a redrive that doesn't name them."""
    execute(connection, "administer/mark_offboarded", {"ids": list(ids)})
