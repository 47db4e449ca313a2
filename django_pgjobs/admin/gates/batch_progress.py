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

#: The size of a step's box in the graph and the grid spacing, in pixels.
_WIDTH: Final = 190
_HEIGHT: Final = 44
_COLUMN: Final = 250
_ROW: Final = 58

#: A graph with more steps is unreadable.
_STEPS_AT_MOST: Final = 20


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
        """The share of completed jobs, from 0 to 1."""
        return self.row.completed / max(1, self.total)

    @property
    def failed(self) -> float:
        """The share of dead and cancelled jobs, from 0 to 1."""
        return (self.row.dead + self.row.cancelled) / max(1, self.total)

    @property
    def time_left(self) -> timedelta | None:
        """The time left at the average rate so far, or None if it cannot be estimated."""
        if not self.finished or self.row.paused or not self.row.unfinished:
            return None
        return (timezone.now() - self.row.created_at) / self.finished * self.row.unfinished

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


@dataclass(frozen=True, slots=True)
class StepBox:
    """A step's position and labels in the graph."""

    x: int
    y: int
    name: str
    text: str
    state: str


@dataclass(frozen=True, slots=True)
class StepGraph:
    """A batch's steps from left to right, with a line from each step to its dependents."""

    width: int
    height: int
    boxes: Sequence[StepBox]
    lines: Sequence[str]


def draw_steps(steps: Sequence[StepLine]) -> StepGraph | None:
    """Lay out the graph. Return None if the steps have no dependencies or are too many."""
    rows = [step.row for step in steps]
    if len(rows) > _STEPS_AT_MOST or not any(row.waits_for for row in rows):
        return None
    columns = _columns_of(rows)
    positions: dict[str, tuple[int, int]] = {}
    for name, column in columns.items():
        above = sum(columns[other] == column for other in positions)
        positions[name] = (column * _COLUMN + 1, above * _ROW + 1)
    lines = [
        _line(positions[parent], positions[row.job_name])
        for row in rows
        for parent in row.waits_for
        if parent in positions and parent != row.job_name
    ]
    boxes = [
        StepBox(
            *positions[step.row.job_name], _last_part(step.row.job_name), step.text, step.state
        )
        for step in steps
    ]
    width = max(x for x, _y in positions.values()) + _WIDTH + 1
    return StepGraph(width, max(y for _x, y in positions.values()) + _HEIGHT + 1, boxes, lines)


def _columns_of(steps: Sequence[StepRow]) -> dict[str, int]:
    """Return each step's column, which is to the right of all the steps it depends on."""
    columns = {step.job_name: 0 for step in steps}
    # Steps are in enqueue order, so parents are placed first. A step that depends on its own
    # job name stays in the first column.
    for step in steps:
        before = [columns[name] for name in step.waits_for if name in columns]
        if step.waits_for and before and step.job_name not in step.waits_for:
            columns[step.job_name] = max(before) + 1
    return columns


def _line(start: tuple[int, int], end: tuple[int, int]) -> str:
    x1, y1 = start[0] + _WIDTH, start[1] + _HEIGHT // 2
    x2, y2 = end[0], end[1] + _HEIGHT // 2
    middle = (x1 + x2) // 2
    return f"M{x1} {y1}C{middle} {y1} {middle} {y2} {x2} {y2}"


def _last_part(name: str) -> str:
    return name.rpartition(".")[2]
