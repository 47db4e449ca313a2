"""Queues with the figures of their last hour."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final

from django.http import HttpRequest
from django.utils.formats import number_format
from django.utils.translation import gettext as _

from ...store.bundles import Bundle
from ...store.monitoring.minutes import QueueHistory, read_history
from ...store.monitoring.state import QueueState, count_unfinished
from ..common.charts import Sparkline, sparkline
from ..common.links import address_of
from ..jobs.counts import Count

#: No index has the queues of blocked jobs: each that is counted is read.
_BLOCKED_AT_MOST: Final = 1_000


@dataclass(frozen=True, slots=True)
class QueueFigures:
    """Statistics by queue: the history of the last hour, and the count of blocked jobs."""

    hours: dict[str, QueueHistory] = field(default_factory=dict)
    blocked: dict[str, int] = field(default_factory=dict)

    @property
    def is_cut(self) -> bool:
        """True if there may be more blocked jobs."""
        return sum(self.blocked.values()) >= _BLOCKED_AT_MOST


def read_figures(bundle: Bundle) -> QueueFigures:
    """Read the figures of all queues, in one statement with the other reads of ``bundle``."""
    history = bundle.add(read_history)
    counts = bundle.add(count_unfinished, waiting=0, blocked=_BLOCKED_AT_MOST)
    return QueueFigures(
        {hour.queue_name: hour for hour in history()},
        {one.queue_name: one.jobs for one in counts()},
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueRow:
    """A queue that has work now, or had some in the last hour.

    Attributes:
        state: as of now.
        hour: what it did; None where nothing is known.
        chart: of that hour.
        summary: the chart in words.
        address: of its page.
        pending: address of the jobs that are pending; likewise for the next three.
        running: of those that run.
        retried: of those that have failed and run again.
        corpses: of the dead ones.
        switch: address of the page that pauses or resumes it.
        blocked: jobs that wait at a gate, and so are not pending.
    """

    state: QueueState
    hour: QueueHistory | None
    chart: Sparkline | None
    summary: str
    address: str
    pending: str
    running: str
    retried: str
    corpses: str
    switch: str
    blocked: Count

    @property
    def is_late(self) -> bool:
        """Return whether the oldest job has waited longer than the target."""
        return (self.state.oldest_pending_age or timedelta(0)) > self.state.target

    @property
    def came(self) -> float | None:
        """Return how many jobs come in a minute; None if that is not known."""
        return self.hour.arrived_per_minute if self.hour else 0

    @property
    def went(self) -> float:
        """Return how many are completed in a minute."""
        return self.hour.completed_per_minute if self.hour else 0

    @property
    def failed(self) -> int:
        """Return how many attempts have failed in the hour and are tried again."""
        return sum(self.hour.failed) if self.hour else 0

    @property
    def dead(self) -> int:
        """Return how many jobs have died in the hour."""
        return sum(self.hour.dead) if self.hour else 0


def rows_of(
    states: Iterable[QueueState], figures: QueueFigures, request: HttpRequest
) -> list[QueueRow]:
    """Return a row for each queue, by name."""
    found = {state.queue_name: state for state in states}
    return [
        row_of(found.get(name, QueueState(name)), figures, request)
        for name in sorted(found.keys() | figures.hours.keys() | figures.blocked.keys())
    ]


def row_of(state: QueueState, figures: QueueFigures, request: HttpRequest) -> QueueRow:
    """Return the row of one queue."""
    name = state.queue_name
    hour = figures.hours.get(name)
    return QueueRow(
        state=state,
        hour=hour,
        blocked=Count(figures.blocked.get(name, 0), is_cut=figures.is_cut),
        chart=sparkline(hour.completed, failures_of(hour)) if hour else None,
        summary=_summary_of(name, hour) if hour else "",
        address=address_of(request, "queueconfig", "change", name),
        pending=address_of(request, "activejob", status="pending", queue=name),
        running=address_of(request, "activejob", status="running", queue=name),
        retried=address_of(request, "activejob", status="failed", queue=name),
        corpses=address_of(request, "activejob", status="dead", queue=name),
        switch=address_of(
            request, "queueconfig", "resume" if state.is_paused else "pause", queue=name
        ),
    )


def failures_of(hour: QueueHistory) -> list[int]:
    """Return how many attempts have failed in each minute, for good or not."""
    return [failed + dead for failed, dead in zip(hour.failed, hour.dead, strict=True)]


def _summary_of(name: str, hour: QueueHistory) -> str:
    text = _("%(queue)s: %(completed)s completed and %(failed)s failed in the last hour")
    return text % {
        "queue": name,
        "completed": number_format(sum(hour.completed), force_grouping=True),
        "failed": number_format(sum(failures_of(hour)), force_grouping=True),
    }
