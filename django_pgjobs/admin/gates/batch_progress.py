"""A batch's progress: its job counts, the estimated time left, and a graph of its steps."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from django.utils import timezone
from django.utils.http import urlencode
from django.utils.translation import gettext as _

from ...observability.durations import duration
from ...states import JobStatus
from ...store.monitoring.lists import BatchRow, StepRow
from ..common.graphs import NODES_AT_MOST, Graph, Node, draw_graph

#: After this long without a finished job, and five times the usual gap, the rate says nothing.
_QUIET_AT_MOST: Final = timedelta(seconds=30)


@dataclass(frozen=True, slots=True)
class BatchLine:
    """A batch, with the values that the templates show."""

    row: BatchRow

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
        return (self.row.dead + self.row.cancelled - self.row.unneeded) / max(1, self.total)

    @property
    def time_left(self) -> timedelta | None:
        """The time left at the average rate so far, or None if it cannot be estimated."""
        row, now = self.row, timezone.now()
        if not self.finished or row.last_at is None or row.paused or not row.unfinished:
            return None
        pace = (row.last_at - row.created_at) / self.finished
        is_stalled = now - row.last_at > max(_QUIET_AT_MOST, 5 * pace)
        return None if is_stalled else pace * row.unfinished

    @property
    def took(self) -> timedelta | None:
        """The time from creation until the last job finished, or None while unfinished."""
        last = self.row.last_at
        return None if self.row.unfinished or last is None else last - self.row.created_at

    @property
    def then(self) -> str:
        """The callbacks and their conditions, as one string."""
        return "; ".join(text for _id, _status, text in self.callbacks)

    @property
    def callbacks(self) -> list[tuple[int, JobStatus, str]]:
        """The callbacks of the batch: id, status, and name with condition."""
        conditions = {
            "success": _("%(job)s, if no job fails"),
            "failure": _("%(job)s, if any job fails"),
        }
        row = self.row
        jobs = zip(row.then_ids, row.then_statuses, row.then_names, row.then_wants, strict=True)
        return [
            (job_id, JobStatus(status), conditions.get(wants, "%(job)s") % {"job": name})
            for job_id, status, name, wants in jobs
        ]


@dataclass(frozen=True, slots=True)
class StepLine:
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
        return "cancelled" if row.cancelled and not row.completed else "completed"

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


def draw_steps(steps: Sequence[StepLine]) -> Graph | None:
    """Lay out the graph. Return None if the steps have no dependencies or are too many."""
    if len(steps) > NODES_AT_MOST or not any(step.row.waits_for for step in steps):
        return None
    # Steps are in enqueue order, so parents come first.
    return draw_graph([_node_of(step) for step in steps])


def _node_of(step: StepLine) -> Node:
    name = step.row.job_name
    return Node(name, step.row.waits_for, name.rpartition(".")[2], step.text, step.state)
