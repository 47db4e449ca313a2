"""The list of batches, the page of one, and the confirmation that cancels it as a whole.

Terms in this module:

- A *step* is the jobs of a batch that have the same name. It is not a step of a handler.
- A *callback* is a job that depends on the batch.
- An *unneeded* job was cancelled without that counting as a failure, such as a fallback that had
  no reason to run.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Final

from django.db.models import Exists, OuterRef
from django.http import HttpRequest, HttpResponse
from django.utils import timezone
from django.utils.http import urlencode

from ...conf import get_connection
from ...exceptions import OperationError
from ...models import ActiveJob, AuditEntry, JobBatch
from ...monitoring.durations import duration
from ...monitoring.tenant_keys import read_tenant_labels
from ...operations import bulk
from ...operations.access.actors import User, has_permission
from ...operations.actions import CANCEL_JOB, REDRIVE_JOB, cancel
from ...operations.actions.batches import begin_cancellation
from ...operations.actions.selection import BATCH
from ...operations.filters import UnfinishedFilter
from ...operations.tenant_names import format_tenant
from ...shards import on_shard_of
from ...states import JobStatus
from ...store.monitoring.lists import (
    BatchRow,
    StepRow,
    find_open_batches,
    list_batches,
    list_steps,
)
from ...utils.translation import gettext as _
from ..common.base import BIGINT, ExtraPagesAdmin, ListPage, may_see_payloads
from ..common.graphs import NODES_AT_MOST, Graph, Node, draw_graph
from ..common.links import parse_url_id
from ..common.timeouts import with_timeout
from ..confirmations.base import Prompt, RowConfirmation
from ..jobs.tables import hides_some_jobs, visible_rows

#: Batches per page. Each one costs a count of its jobs.
_UNFINISHED_SHOWN: Final = 50
_FINISHED_SHOWN: Final = 15

#: The most batch ids that are scanned to find unfinished batches.
_SCANNED: Final = 2_000

#: Counts of a batch's jobs stop here.
COUNT_AT_MOST: Final = 100_000

#: A batch counts as stalled, and gets no estimate of its time left, once no job has finished for
#: this long and for five times the average gap between its jobs.
_STALLED_AFTER: Final = timedelta(seconds=30)


@dataclass(frozen=True, slots=True)
class BatchSummary:
    """A batch, with the values that the templates show."""

    row: BatchRow
    #: The label of its first tenant; empty if it has none.
    tenant: str = ""

    @property
    def name(self) -> str:
        """The batch's name, or its id if it has none."""
        return self.row.name or str(self.row.id)

    @property
    def total(self) -> int:
        """The number of jobs in the batch so far."""
        return self.row.unfinished + self.finished

    @property
    def finished(self) -> int:
        """The number of jobs in a final state."""
        return self.row.completed + self.row.dead + self.row.cancelled

    @property
    def done(self) -> float:
        """The share of completed and unneeded jobs, from 0 to 1."""
        return (self.row.completed + self.row.unneeded) / max(1, self.total)

    @property
    def failed(self) -> float:
        """The share of failed jobs, from 0 to 1."""
        return (self.row.dead + self.cancelled) / max(1, self.total)

    @property
    def cancelled(self) -> int:
        """The number of cancelled jobs, without the unneeded ones."""
        return self.row.cancelled - self.row.unneeded

    @property
    def state(self) -> str:
        """The job status that best summarizes the batch."""
        row = self.row
        if row.dead:
            return "dead"
        if row.cancelled_at or (self.cancelled and not row.unfinished):
            return "cancelled"
        if row.paused:
            return "blocked"
        return "running" if row.unfinished else "completed"

    @property
    def time_left(self) -> timedelta | None:
        """The time left at the average rate so far, or None if it cannot be estimated."""
        row = self.row
        now = timezone.now()
        if row.cancelled_at:
            return None
        # ``last_at`` is when a job of the batch last finished.
        if not self.finished or row.last_at is None or row.paused or not row.unfinished:
            return None
        time_per_job = (row.last_at - row.created_at) / self.finished
        is_stalled = now - row.last_at > max(_STALLED_AFTER, 5 * time_per_job)
        return None if is_stalled else time_per_job * row.unfinished

    @property
    def took(self) -> timedelta | None:
        """The time from creation until the last job finished, or None while unfinished."""
        last = self.row.last_at
        return None if self.row.unfinished or last is None else last - self.row.created_at

    @property
    def then(self) -> str:
        """What runs after the batch, as one text: its callbacks and their conditions."""
        return "; ".join(text for _id, _status, text in self.callbacks)

    @property
    def callbacks(self) -> list[tuple[int, JobStatus, str]]:
        """The callbacks of the batch: id, status, and name with condition."""
        conditions = {
            "success": _("%(job)s, if no job fails"),
            "failure": _("%(job)s, if any job fails"),
        }
        row = self.row
        # The ``then_`` lists have one item for each callback. ``then_wants`` is its condition.
        jobs = zip(row.then_ids, row.then_statuses, row.then_names, row.then_wants, strict=True)
        return [
            (job_id, JobStatus(status), conditions.get(wants, "%(job)s") % {"job": name})
            for job_id, status, name, wants in jobs
        ]


@dataclass(frozen=True, slots=True)
class StepSummary:
    """A step: the jobs in a batch that have the same job name."""

    row: StepRow
    batch_id: int

    @property
    def total(self) -> int:
        """The number of jobs in the step so far."""
        row = self.row
        return row.waiting + row.running + row.completed + row.dead + row.cancelled

    @property
    def state(self) -> str:
        """The job status that best summarizes the step."""
        row = self.row
        if row.running:
            return "running"
        if row.dead:
            return "dead"
        if row.waiting:
            return "scheduled"
        return "cancelled" if row.cancelled else "completed"

    @property
    def text(self) -> str:
        """The step's progress, as text."""
        row = self.row
        if row.waiting == self.total:
            return _("waiting")
        if row.completed == self.total and row.began_at and row.ended_at:
            return _("completed in %(time)s") % {"time": duration(row.ended_at - row.began_at)}
        return _("%(completed)d of %(total)d completed") % {
            "completed": row.completed,
            "total": self.total,
        }

    @property
    def query(self) -> str:
        """The query string that finds the step's jobs in the job list."""
        return urlencode({"q": f'batch:{self.batch_id} job:"{self.row.job_name}"'})


def read_list(page: ListPage, request: HttpRequest) -> dict[str, Any]:
    """Return a page of the unfinished batches, or of the finished ones."""
    are_finished = "finished" in request.GET
    before_id = parse_url_id(request.GET.get("before", "")) or BIGINT.stop - 1
    read = _read_finished if are_finished else _read_unfinished
    # After a timeout, both are None.
    batches, older = with_timeout(lambda: read(before_id)) or (None, None)
    return {
        "batches": batches and _with_tenants(request, batches),
        "older": older,
        "are_finished": are_finished,
        **_permissions(page, request),
    }


def show_batch(page: ListPage, request: HttpRequest, object_id: str) -> HttpResponse:
    """Show a batch with its steps."""
    page.require_view(request)
    batch = page.get_object(request, object_id)
    if batch is None:
        return page.redirect_from_missing(request, object_id)
    summary, steps = with_timeout(lambda: _read_batch(batch)) or (None, None)
    return page.render(
        request,
        "pgjobs/batch.html",
        title=str(batch),
        line=summary and _with_tenants(request, [summary])[0],
        cancellation=summary and _find_cancellation(request, summary.row),
        steps=steps,
        graph=draw_steps(steps) if steps else None,
        **_permissions(page, request),
    )


def _find_cancellation(request: HttpRequest, row: BatchRow) -> AuditEntry | None:
    """Return the audit entry that says who has cancelled a batch, and why."""
    if not (row.cancelled_at and has_permission(request.user, "django_pgjobs.view_auditentry")):
        return None
    return AuditEntry.objects.filter(act="cancel batch", subject=str(row.id)).order_by("pk").last()


def _with_tenants(request: HttpRequest, summaries: Sequence[BatchSummary]) -> list[BatchSummary]:
    tenants = [summary.row.tenants[0] for summary in summaries if summary.row.tenants]
    names = read_tenant_labels(tenants, shows_payloads=may_see_payloads(request))

    def with_tenant(summary: BatchSummary) -> BatchSummary:
        if not summary.row.tenants:
            return summary
        return replace(summary, tenant=format_tenant(summary.row.tenants[0], names))

    return [with_tenant(summary) for summary in summaries]


def _permissions(page: ListPage, request: HttpRequest) -> dict[str, Any]:
    return {
        "may_cancel": CANCEL.may_view(page, request) and CANCEL.is_allowed(request),
        "may_redrive": has_permission(request.user, REDRIVE_JOB),
        "counted": COUNT_AT_MOST,
    }


def _read_unfinished(before_id: int) -> tuple[list[BatchSummary], int | None]:
    created_by_id = find_open_batches(
        get_connection(), before=before_id, walked=_SCANNED, limit=_UNFINISHED_SHOWN + 1
    )
    return _read_page(created_by_id, _UNFINISHED_SHOWN)


def _read_finished(before_id: int) -> tuple[list[BatchSummary], int | None]:
    unfinished = ActiveJob.objects.filter(batch_id=OuterRef("pk"))
    finished = JobBatch.objects.filter(~Exists(unfinished), pk__lt=before_id).order_by("-pk")
    rows = finished.values_list("pk", "created_at")[: _FINISHED_SHOWN + 1]
    return _read_page(dict(rows), _FINISHED_SHOWN)


def _read_page(
    created_by_id: dict[int, datetime | None], size: int
) -> tuple[list[BatchSummary], int | None]:
    """Return a page of batches, and the id below which the next page starts, if there is one.

    ``created_by_id`` has the creation times of the newest batches, with one more than ``size`` if
    another page follows. If the scan for unfinished batches stopped early, it also has the id
    that the scan reached, with None as its time.
    """
    first_entries = list(created_by_id.items())[:size]
    page = {pk: created for pk, created in first_entries if created}
    # What is left is the extra batch, or the id at which the scan stopped.
    remaining_ids = created_by_id.keys() - page.keys()
    next_before = max(remaining_ids) + 1 if remaining_ids else None
    return _read_summaries(page), next_before


def _read_summaries(created: dict[int, datetime]) -> list[BatchSummary]:
    connection = get_connection()
    return [BatchSummary(row) for row in list_batches(connection, created, counted=COUNT_AT_MOST)]


def _read_batch(batch: JobBatch) -> tuple[BatchSummary | None, list[StepSummary]]:
    summaries = _read_summaries({batch.pk: batch.created_at})
    steps = list_steps(get_connection(), batch.pk, made_at=batch.created_at, counted=COUNT_AT_MOST)
    return next(iter(summaries), None), [StepSummary(row, batch.pk) for row in steps]


def draw_steps(steps: Sequence[StepSummary]) -> Graph | None:
    """Lay out the graph. Return None if the steps have no dependencies or are too many."""
    if len(steps) > NODES_AT_MOST or not any(step.row.waits_for for step in steps):
        return None
    # Steps are in enqueue order, so parents come first.
    return draw_graph([_step_node(step) for step in steps])


def _step_node(step: StepSummary) -> Node:
    name = step.row.job_name
    short_name = name.rpartition(".")[2]
    return Node(
        key=name, parents=step.row.waits_for, name=short_name, text=step.text, state=step.state
    )


class _CancelBatch(RowConfirmation[JobBatch]):
    def may_view(self, page: ExtraPagesAdmin, request: HttpRequest) -> bool:
        """Return whether the user may view the batch, and every job that could be in it."""
        if not super().may_view(page, request):
            return False
        jobs = visible_rows(page.admin_site, request, ActiveJob)
        return jobs is not None and not hides_some_jobs(jobs, request)


def _cancel_prompt(batch: JobBatch) -> Prompt:
    paragraphs = [
        _(
            "Its waiting jobs are cancelled, and its running jobs are asked to stop. Jobs that "
            "are added to it afterward are cancelled too, until you retry one of its jobs."
        ),
        _(
            "A cancelled job counts as a failure. Callbacks that need the batch to succeed are "
            "cancelled, and the others run once its last job has ended."
        ),
    ]
    return Prompt(_("Cancel batch %(name)s?") % {"name": batch}, paragraphs, _("Cancel batch"))


def _cancel(user: User, batch: JobBatch, reason: str) -> str:
    ids = begin_cancellation(user, batch.pk, reason=reason)
    if not ids:
        raise OperationError(_("Batch %(name)s has no unfinished jobs.") % {"name": batch})
    cancel(user, ids, reason=reason)
    # The maintenance process cancels the rest of a large batch, or the request could time out.
    if len(ids) == BATCH:
        rest = UnfinishedFilter(batch=batch.pk)
        with on_shard_of(batch.pk):
            bulk.ask(user, "cancel", rest, reason=reason, total=bulk.count_jobs(user, rest).count)
    return _("Cancelled batch %(name)s.") % {"name": batch}


CANCEL: Final = _CancelBatch(
    permission=CANCEL_JOB, prompt=_cancel_prompt, run=_cancel, is_dangerous=True
)
