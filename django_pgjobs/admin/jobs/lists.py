"""The job list's tabs: which table each one reads, in which order, and through which index.

Each tab has a ``JobList``. If its index provides the sort order and covers the user's filter, a
page reads only the rows that it shows. Otherwise the index finds too many rows, the *candidates*,
and each has to be checked against the filter. For example, a search for some text among the dead
jobs has all dead jobs as its candidates. ``keysets.Scan`` limits how many of them a page checks.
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
from ...monitoring.jobs.steps import find_step_retries, find_waits, is_retrying_step
from ...states import WAITING, JobStatus
from ...utils.translation import gettext_lazy as _
from ..common.keysets import Keyset
from .search import ID_LOOKUP

_NEWEST: Final = Keyset(("id",), descending=True)
_NEWEST_OF_HISTORY: Final = Keyset(("id",), descending=True, partitioned_by="completed_at")

# The oldest epochs in use. While something holds back vacuum, the index has dead entries for older
# epochs. These lower bounds let a scan skip them.
_PENDING_SINCE: Final = RawSQL(
    "SELECT coalesce((SELECT min(epoch) FROM kept_epochs), last_value) FROM jobs_epoch_low", ()
)
_RUNNING_SINCE: Final = RawSQL("SELECT last_value FROM jobs_running_epoch_low", ())


#: The indexed columns of the history, most selective first. Each index is ordered by id.
_INDEXED_HISTORY_COLUMNS: Final = (
    "batch_id",
    "fingerprint",
    "status",
    "tenant_id",
    "job_name",
    "job_name__in",
    "queue_name",
)

#: Values that these partial indexes leave out.
_UNINDEXED_VALUES: Final = {"status": JobStatus.COMPLETED.value, "tenant_id": 0}


class WorkflowState(models.TextChoices):
    """The states of a workflow that is waiting, or is about to retry a step.

    Both are stored with the status of a snoozed job, ``JobStatus.RETRYABLE``.
    """

    WAITING = "waiting", _("waiting")
    STEP_RETRY = "step_retry", _("retrying a step")


#: What a tab lists.
State: TypeAlias = JobStatus | WorkflowState


def list_state(status: str, *, is_waiting: bool, is_retrying_step: bool) -> State:
    """Return the state under which a job is listed: its status, unless it is suspended."""
    if is_waiting:
        return WorkflowState.WAITING
    return WorkflowState.STEP_RETRY if is_retrying_step else JobStatus(status)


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

STATE_DESCRIPTIONS: Final[dict[State | None, Any]] = {
    JobStatus.RUNNING: _("Claimed by a worker, and not finished yet."),
    JobStatus.PENDING: _("Ready to start as soon as a worker has a free slot."),
    JobStatus.SCHEDULED: _("Enqueued to start at a later time."),
    JobStatus.FAILED: _("The last attempt failed. The next one starts automatically."),
    WorkflowState.STEP_RETRY: _("A step has failed. Its next try starts automatically."),
    JobStatus.RETRYABLE: _("Postponed after starting, without counting the attempt."),
    WorkflowState.WAITING: _("A workflow that is waiting for a time, a message or other jobs."),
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
        index_condition: Lookups that all jobs in the state meet. They are in the query so that the
            planner uses the list's index.
        index_columns: The columns that the list's index can filter by.
        is_status_implied: Only jobs in the state meet ``index_condition``. The status is then left
            out of the query, so that an index-only scan can count the jobs.
        has_few_rows: The list has no more jobs than there are worker slots, so scans need no
            limit.
        extra_filter: Selects this list's jobs if the status alone doesn't, as when several tabs
            share a status.
    """

    model: type[models.Model]
    keyset: Keyset
    order_label: Any
    status: JobStatus | None = None
    index_condition: Mapping[str, Any] = field(default_factory=dict)
    index_columns: frozenset[str] = frozenset()
    is_status_implied: bool = False
    has_few_rows: bool = False
    extra_filter: models.Q = field(default_factory=models.Q)

    def select(self, jobs: models.QuerySet[Any]) -> models.QuerySet[Any]:
        """Return those of ``jobs`` that belong in this list."""
        status = {} if self.is_status_implied else self._status_filter
        return jobs.filter(self.extra_filter, **status, **self.index_condition)

    def candidates(
        self,
        jobs: models.QuerySet[Any],
        column_filters: Mapping[str, Any],
        *,
        has_search_terms: bool,
    ) -> models.QuerySet[Any] | None:
        """Return the rows that a scan has to examine, or None if the scan needs no limit.

        They are the rows that meet those of the conditions that one index covers. No limit is
        needed if there are few rows, or if the index covers the whole filter.

        Args:
            jobs: The jobs that the user may see.
            column_filters: The filter's conditions on columns.
            has_search_terms: The filter also has conditions that no index covers, such as text.
        """
        # A list of running jobs, or a lookup by ids, has few rows.
        if self.has_few_rows or ID_LOOKUP in column_filters:
            return None
        conditions = {**column_filters, **self._status_filter}
        # Find the conditions that an index covers.
        if self.model is CompletedJob:
            indexed = _best_history_condition(conditions)
        elif "batch_id" in column_filters:
            # The unfinished jobs of a batch have their own index.
            return None
        else:
            indexed = {
                name: value for name, value in conditions.items() if name in self.index_columns
            }
        if indexed == conditions and not has_search_terms:
            return None
        return jobs.filter(**indexed, **self.index_condition)

    @property
    def _status_filter(self) -> dict[str, str]:
        return {} if self.status is None else {"status": self.status.value}


def _best_history_condition(conditions: Mapping[str, Any]) -> dict[str, Any]:
    """Return the most selective condition that an index of the history covers, if any."""
    for name in _INDEXED_HISTORY_COLUMNS:
        if name in conditions and conditions[name] != _UNINDEXED_VALUES.get(name):
            return {name: conditions[name]}
    return {}


def _not_due_list(status: JobStatus, extra_filter: models.Q) -> JobList:
    """Return the list of a state whose jobs aren't due yet. Those states share one index."""
    return JobList(
        ActiveJob,
        Keyset(("scheduled_at", "id")),
        order_label=_("soonest first"),
        status=status,
        index_condition={"status__in": sorted(WAITING)},
        extra_filter=extra_filter,
    )


UNFINISHED: Final = (
    JobList(
        ActiveJob,
        Keyset(("locked_at", "id")),
        order_label=_("longest running first"),
        status=JobStatus.RUNNING,
        index_condition={"locked_at__isnull": False, "epoch__gte": _RUNNING_SINCE},
        has_few_rows=True,
    ),
    JobList(
        ActiveJob,
        Keyset(("epoch", "queue_name", "tenant_id", "claim_order", "id")),
        order_label=_("in claim order for each queue and tenant"),
        status=JobStatus.PENDING,
        index_condition={"epoch__gte": _PENDING_SINCE},
        index_columns=frozenset({"status", "queue_name", "tenant_id"}),
    ),
    _not_due_list(JobStatus.SCHEDULED, models.Q()),
    _not_due_list(JobStatus.FAILED, models.Q()),
    _not_due_list(JobStatus.RETRYABLE, ~is_waiting() & ~is_retrying_step()),
    JobList(
        ActiveJob,
        Keyset(("held_by", "tenant_id", "claim_order", "id")),
        order_label=_("in claim order for each gate"),
        status=JobStatus.BLOCKED,
        index_condition={"held_by__isnull": False},
        index_columns=frozenset({"status", "held_by", "tenant_id"}),
        is_status_implied=True,
    ),
)

FINISHED: Final = tuple(
    JobList(CompletedJob, _NEWEST_OF_HISTORY, _("last enqueued first"), status)
    for status in (JobStatus.COMPLETED, JobStatus.DEAD, JobStatus.CANCELLED)
)

#: The list of each state, in the order of the tabs. Three states share the status RETRYABLE, and
#: differ in ``extra_filter``: snoozed jobs, workflows that retry a step, and waiting workflows.
LISTS_BY_STATE: Final[dict[State | None, JobList]] = {
    job_list.status: job_list for job_list in UNFINISHED
}
LISTS_BY_STATE[WorkflowState.STEP_RETRY] = replace(
    LISTS_BY_STATE[JobStatus.RETRYABLE], extra_filter=~is_waiting() & is_retrying_step()
)
LISTS_BY_STATE[WorkflowState.WAITING] = replace(
    LISTS_BY_STATE[JobStatus.RETRYABLE], extra_filter=is_waiting()
)
LISTS_BY_STATE.update({job_list.status: job_list for job_list in FINISHED})

#: The unfinished jobs that have failed before, in any state. ``attempt`` includes a running
#: attempt, so a running job has failed only if it is above 1. The oldest jobs come first, so that
#: a scan finds them ahead of a backlog that has not started.
FAILED_BEFORE: Final = JobList(
    ActiveJob,
    Keyset(("id",)),
    order_label="",
    extra_filter=models.Q(attempt__gt=1)
    | (models.Q(attempt=1) & ~models.Q(status=JobStatus.RUNNING))
    | (models.Q(status=JobStatus.RETRYABLE) & is_retrying_step()),
)

#: Both tables, for a search.
WHOLE_TABLE_LISTS: Final = (
    JobList(ActiveJob, _NEWEST, _("last enqueued first")),
    JobList(CompletedJob, _NEWEST_OF_HISTORY, _("last enqueued first")),
)
