"""The job list's tabs: which table each one reads, in which order, and through which index.

A page reads only its own rows if an index provides the sort order and covers the filter.
Otherwise, ``JobList.examined`` says which rows the index does find, and ``keysets.Scan`` limits
how many of them a page examines.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, TypeAlias

from django.db import models
from django.db.models.expressions import RawSQL

from ...models import ActiveJob, CompletedJob
from ...models.jobs import BaseJob
from ...models.steps import is_waiting
from ...observability.jobs.steps import find_step_retries, find_waits, is_retrying_step
from ...states import WAITING, JobStatus
from ...translation import gettext_lazy as _
from ..common.keysets import Keyset
from .search import IDS

_NEWEST: Final = Keyset(("id",), descending=True)
_NEWEST_OF_HISTORY: Final = Keyset(("id",), descending=True, partitioned_by="completed_at")

# The oldest epochs in use. While something holds back vacuum, the index has dead entries for older
# epochs. These lower bounds let a scan skip them.
_PENDING_SINCE: Final = RawSQL(
    "SELECT coalesce((SELECT min(epoch) FROM kept_epochs), last_value) FROM jobs_epoch_low", ()
)
_RUNNING_SINCE: Final = RawSQL("SELECT last_value FROM jobs_running_epoch_low", ())


#: The indexed columns of the history, most selective first. Each index is ordered by id.
_INDEXED: Final = ("batch_id", "fingerprint", "status", "tenant_id", "job_name", "queue_name")

#: Values that these partial indexes leave out.
_NOT_INDEXED: Final = {"status": JobStatus.COMPLETED.value, "tenant_id": 0}


class Suspension(models.TextChoices):
    """The states of a workflow that is waiting, or is about to retry a step.

    Both are stored with the status of a snoozed job, ``JobStatus.RETRYABLE``.
    """

    WAITING = "waiting", _("waiting")
    STEP_RETRY = "step_retry", _("retrying a step")


#: What a tab lists.
State: TypeAlias = JobStatus | Suspension


def list_state(status: str, *, is_waiting: bool, is_retrying_step: bool) -> State:
    """Return the state under which a job is listed: its status, unless it is suspended."""
    if is_waiting:
        return Suspension.WAITING
    return Suspension.STEP_RETRY if is_retrying_step else JobStatus(status)


def find_states(jobs: Sequence[BaseJob]) -> list[State]:
    """Return the state of each job, in a fixed number of queries."""
    waits = find_waits(jobs)
    retries = find_step_retries(jobs)
    return [
        list_state(job.status, is_waiting=job.pk in waits, is_retrying_step=job.pk in retries)
        for job in jobs
    ]


#: The other states have a tab or a total only while they have jobs.
ALWAYS_SHOWN: Final = ("running", "pending", "failed", "completed", "dead")

MEANINGS: Final[dict[State | None, Any]] = {
    JobStatus.RUNNING: _("Claimed by a worker, and not finished yet."),
    JobStatus.PENDING: _("Ready to start as soon as a worker has a free slot."),
    JobStatus.SCHEDULED: _("Enqueued to start at a later time."),
    JobStatus.FAILED: _("The last attempt failed. The next one starts automatically."),
    Suspension.STEP_RETRY: _("A step has failed. Its next try starts automatically."),
    JobStatus.RETRYABLE: _("Postponed after starting, without counting the attempt."),
    Suspension.WAITING: _("A workflow that is waiting for a time, a message or other jobs."),
    JobStatus.BLOCKED: _("Held back by a limit, breaker, group, pause or dependency."),
    JobStatus.COMPLETED: _("Finished successfully."),
    JobStatus.DEAD: _("Failed permanently. A retry runs the job again."),
    JobStatus.CANCELLED: _("Cancelled or expired before it could complete."),
}


@dataclass(frozen=True, slots=True)
class JobList:
    """The jobs in one state, or all jobs in one table.

    Attributes:
        model: The table's model.
        keyset: The sort order.
        order_label: The sort order in words.
        status: The state, or None for the whole table.
        condition: A condition that all jobs in the state meet, so that the planner uses an index.
        finds: The columns that the list's index can filter by.
        is_implied: Only jobs in the state meet ``condition``. The status is then left out of the
            query, so that an index-only scan can count the jobs.
        is_short: The list has no more jobs than there are worker slots, so scans need no limit.
        part: An extra filter, for when the status alone doesn't select this list's jobs.
    """

    model: type[models.Model]
    keyset: Keyset
    order_label: Any
    status: JobStatus | None = None
    condition: Mapping[str, Any] = field(default_factory=dict)
    finds: frozenset[str] = frozenset()
    is_implied: bool = False
    is_short: bool = False
    part: models.Q = field(default_factory=models.Q)

    def of(self, jobs: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Return those of ``jobs`` that belong in this list."""
        status = {} if self.is_implied else self._status
        return jobs.filter(self.part, **status, **self.condition)

    def examined(
        self, jobs: models.QuerySet[Any], exact: Mapping[str, Any], *, is_all: bool
    ) -> models.QuerySet[Any] | None:
        """Return the rows that a scan has to examine, or None if the scan needs no limit.

        They are the rows that meet those of the conditions that one index covers. No limit is
        needed if there are few rows, or if the index covers the whole filter.

        Args:
            jobs: The jobs that the user may see.
            exact: The filter's conditions on columns.
            is_all: The filter has no other conditions.
        """
        # A list of running jobs, or a lookup by ids, has few rows.
        if self.is_short or IDS in exact:
            return None
        conditions = {**exact, **self._status}
        # Find the conditions that an index covers. Unfinished jobs of a batch have their own
        # index.
        if self.model is CompletedJob:
            indexed = _best_history_condition(conditions)
        elif "batch_id" in exact:
            return None
        else:
            indexed = {name: value for name, value in conditions.items() if name in self.finds}
        if is_all and indexed == conditions:
            return None
        return jobs.filter(**indexed, **self.condition)

    @property
    def _status(self) -> dict[str, str]:
        return {} if self.status is None else {"status": self.status.value}


def _best_history_condition(conditions: Mapping[str, Any]) -> dict[str, Any]:
    """Return the most selective condition that an index of the history covers, if any."""
    for name in _INDEXED:
        if name in conditions and conditions[name] != _NOT_INDEXED.get(name):
            return {name: conditions[name]}
    return {}


#: The arguments of each list are its model, order, order in words, status and ``condition``.
UNFINISHED: Final = (
    JobList(
        ActiveJob,
        Keyset(("locked_at", "id")),
        _("longest running first"),
        JobStatus.RUNNING,
        {"locked_at__isnull": False, "epoch__gte": _RUNNING_SINCE},
        is_short=True,
    ),
    JobList(
        ActiveJob,
        Keyset(("epoch", "queue_name", "tenant_id", "claim_order", "id")),
        _("in claim order for each queue and tenant"),
        JobStatus.PENDING,
        {"epoch__gte": _PENDING_SINCE},
        finds=frozenset({"status", "queue_name", "tenant_id"}),
    ),
    *(
        JobList(
            ActiveJob,
            Keyset(("scheduled_at", "id")),
            _("soonest first"),
            status,
            {"status__in": sorted(WAITING)},
            part=~is_waiting() & ~is_retrying_step()
            if status == JobStatus.RETRYABLE
            else models.Q(),
        )
        for status in (JobStatus.SCHEDULED, JobStatus.FAILED, JobStatus.RETRYABLE)
    ),
    JobList(
        ActiveJob,
        Keyset(("held_by", "tenant_id", "claim_order", "id")),
        _("in claim order for each gate"),
        JobStatus.BLOCKED,
        {"held_by__isnull": False},
        finds=frozenset({"status", "held_by", "tenant_id"}),
        is_implied=True,
    ),
)

FINISHED: Final = tuple(
    JobList(CompletedJob, _NEWEST_OF_HISTORY, _("newest first"), status)
    for status in (JobStatus.COMPLETED, JobStatus.DEAD, JobStatus.CANCELLED)
)

#: The list of each state, in the order of the tabs. Three states share the status RETRYABLE, and
#: differ in ``part``: snoozed jobs, workflows that retry a step, and waiting workflows.
BY_STATUS: Final[dict[State | None, JobList]] = {
    job_list.status: job_list for job_list in UNFINISHED
}
BY_STATUS[Suspension.STEP_RETRY] = replace(
    BY_STATUS[JobStatus.RETRYABLE], part=~is_waiting() & is_retrying_step()
)
BY_STATUS[Suspension.WAITING] = replace(BY_STATUS[JobStatus.RETRYABLE], part=is_waiting())
BY_STATUS.update({job_list.status: job_list for job_list in FINISHED})

#: The unfinished jobs that have failed before, in any state. ``attempt`` includes a running
#: attempt, so a running job has failed only if it is above 1. The oldest jobs come first, so that
#: a scan finds them ahead of a backlog that has not started.
FAILED_BEFORE: Final = JobList(
    ActiveJob,
    Keyset(("id",)),
    "",
    part=models.Q(attempt__gt=1)
    | (models.Q(attempt=1) & ~models.Q(status=JobStatus.RUNNING))
    | (models.Q(status=JobStatus.RETRYABLE) & is_retrying_step()),
)

#: Both tables, for a search.
ALL: Final = (
    JobList(ActiveJob, _NEWEST, _("newest first")),
    JobList(CompletedJob, _NEWEST_OF_HISTORY, _("newest first")),
)
