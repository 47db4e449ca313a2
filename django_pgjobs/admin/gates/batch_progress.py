"""Progress of a batch: its parts, the time that is left, and a graph of its steps."""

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

#: Pixels of a step in the graph, and from one to the next.
_WIDTH: Final = 190
_HEIGHT: Final = 44
_COLUMN: Final = 250
_ROW: Final = 58

#: A graph of more steps tells nothing.
_STEPS_AT_MOST: Final = 20


@dataclass(frozen=True, slots=True)
class BatchLine:
    """A batch as the pages show it."""

    row: BatchRow

    @property
    def name(self) -> str:
        """Its name, or else its id."""
        return self.row.name or str(self.row.id)

    @property
    def total(self) -> int:
        """How many members it has by now."""
        return self.row.unfinished + self.ended

    @property
    def ended(self) -> int:
        """How many of them have ended."""
        return self.row.completed + self.row.dead + self.row.cancelled

    @property
    def done(self) -> float:
        """Which part has been completed, from 0 to 1."""
        return self.row.completed / max(1, self.total)

    @property
    def failed(self) -> float:
        """Which part is dead or cancelled, from 0 to 1."""
        return (self.row.dead + self.row.cancelled) / max(1, self.total)

    @property
    def time_left(self) -> timedelta | None:
        """How long it takes at the pace so far; None while nobody can tell."""
        if not self.ended or self.row.paused or not self.row.unfinished:
            return None
        return (timezone.now() - self.row.created_at) / self.ended * self.row.unfinished

    @property
    def took(self) -> timedelta | None:
        """From its creation to its end; None while it is unfinished."""
        last = self.row.last_at
        return None if self.row.unfinished or last is None else last - self.row.created_at

    @property
    def then(self) -> str:
        """The jobs that run when it has ended, each with its condition."""
        return "; ".join(text for _id, _status, text in self.callbacks)

    @property
    def callbacks(self) -> list[tuple[int, JobStatus, str]]:
        """The callbacks of the batch: id, status, and name with condition."""
        conditions = {
            "success": _("%(job)s, if none fails"),
            "failure": _("%(job)s, if one fails"),
        }
        row = self.row
        jobs = zip(row.then_ids, row.then_statuses, row.then_names, row.then_wants, strict=True)
        return [
            (job_id, JobStatus(status), conditions.get(wants, "%(job)s") % {"job": name})
            for job_id, status, name, wants in jobs
        ]


@dataclass(frozen=True, slots=True)
class StepLine:
    """A step as the page shows it."""

    row: StepRow
    batch_id: int

    @property
    def total(self) -> int:
        """How many jobs it has by now."""
        row = self.row
        return row.waiting + row.running + row.completed + row.dead + row.cancelled

    @property
    def state(self) -> str:
        """The state that says most about it."""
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
        """How far it has come."""
        row = self.row
        if row.waiting == self.total:
            return _("waits")
        if row.completed == self.total and row.began_at and row.ended_at:
            return _("completed in %(time)s") % {"time": duration(row.ended_at - row.began_at)}
        return _("%(completed)d of %(total)d completed") % {
            "completed": row.completed,
            "total": self.total,
        }

    @property
    def query(self) -> str:
        """Its jobs in the lists of jobs, as parameters of their addresses."""
        return urlencode({"q": f'batch:{self.batch_id} job:"{self.row.job_name}"'})


@dataclass(frozen=True, slots=True)
class StepBox:
    """A step in the graph: where it stands, and what it says."""

    x: int
    y: int
    name: str
    text: str
    state: str


@dataclass(frozen=True, slots=True)
class StepGraph:
    """The steps of a batch from left to right, and a line from each to those that wait for it."""

    width: int
    height: int
    boxes: Sequence[StepBox]
    lines: Sequence[str]


def draw_steps(steps: Sequence[StepLine]) -> StepGraph | None:
    """Return the graph; None where no step waits for another, or there are too many."""
    rows = [step.row for step in steps]
    if len(rows) > _STEPS_AT_MOST or not any(row.waits_for for row in rows):
        return None
    columns = _columns_of(rows)
    places: dict[str, tuple[int, int]] = {}
    for name, column in columns.items():
        above = sum(columns[other] == column for other in places)
        places[name] = (column * _COLUMN + 1, above * _ROW + 1)
    lines = [
        _line(places[parent], places[row.job_name])
        for row in rows
        for parent in row.waits_for
        if parent in places and parent != row.job_name
    ]
    boxes = [
        StepBox(*places[step.row.job_name], _last_part(step.row.job_name), step.text, step.state)
        for step in steps
    ]
    width = max(x for x, _y in places.values()) + _WIDTH + 1
    return StepGraph(width, max(y for _x, y in places.values()) + _HEIGHT + 1, boxes, lines)


def _columns_of(steps: Sequence[StepRow]) -> dict[str, int]:
    """Return the column of each step: behind all that it waits for."""
    columns = {step.job_name: 0 for step in steps}
    # Steps come in the order in which they were enqueued, so that parents are placed first. A job
    # that waits for others of its own name stands beside them.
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
