"""The list of queues and its rows, with statistics for the last hour."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Final

from django.http import HttpRequest

from ...conf import get_connection, get_settings
from ...models import QueueConfig
from ...monitoring.status.problems import COUNT_AT_MOST
from ...operations import actions
from ...operations.access.actors import has_permission
from ...store.monitoring.queues import (
    DEFAULT_TARGET_WAIT,
    QueueState,
    count_unfinished,
    read_queues,
)
from ...store.monitoring.statistics import QueueHistory, read_history
from ..common.base import ListPage
from ..common.links import admin_url
from ..common.timeouts import with_timeout
from ..jobs.counts import Count
from ..jobs.filters import known_queues

#: No index covers the queue of a blocked job, so counting one means reading its row.
_BLOCKED_AT_MOST: Final = 1_000


@dataclass(frozen=True, slots=True)
class QueueFigures:
    """Statistics by queue: the history of the last hour, and the count of blocked jobs."""

    hours: dict[str, QueueHistory] = field(default_factory=dict)
    blocked: dict[str, int] = field(default_factory=dict)

    @property
    def is_cut(self) -> bool:
        """Whether counting stopped early, so that there may be more blocked jobs."""
        return sum(self.blocked.values()) >= _BLOCKED_AT_MOST


def read_figures() -> QueueFigures:
    """Read the statistics of all queues."""
    connection = get_connection()
    counts = count_unfinished(connection, waiting=0, blocked=_BLOCKED_AT_MOST)
    return QueueFigures(
        {hour.queue_name: hour for hour in read_history(connection)},
        {count.queue_name: count.jobs for count in counts},
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueRow:
    """A queue that has jobs now, or had some in the last hour.

    Attributes:
        hour: its statistics for the last hour, if there are any.
        address: the URL of its page.
        pending: the URL of its pending jobs.
        running: the URL of its running jobs.
        retried: the URL of its jobs that are waiting for a retry.
        dead_url: the URL of its dead jobs.
        switch: the URL of the page that pauses or resumes it.
        blocked: the number of jobs blocked by a gate, which do not count as pending.
    """

    state: QueueState
    hour: QueueHistory | None
    address: str
    pending: str
    running: str
    retried: str
    dead_url: str
    switch: str
    blocked: Count

    @property
    def is_late(self) -> bool:
        """Whether the oldest pending job has waited longer than the target."""
        return (self.state.oldest_pending_age or timedelta(0)) > self.state.target

    @property
    def came(self) -> float | None:
        """Jobs enqueued per minute, or None if unknown."""
        return self.hour.arrived_per_minute if self.hour else 0

    @property
    def went(self) -> float:
        """Jobs completed per minute."""
        return self.hour.completed_per_minute if self.hour else 0

    @property
    def failed(self) -> int:
        """The number of attempts in the last hour that failed and were to be retried."""
        return sum(self.hour.failed) if self.hour else 0

    @property
    def dead(self) -> int:
        """The number of jobs that died in the last hour."""
        return sum(self.hour.dead) if self.hour else 0


def queue_rows(
    states: Iterable[QueueState], figures: QueueFigures, request: HttpRequest
) -> list[QueueRow]:
    """Return a row for each queue, sorted by name."""
    states_by_name = {state.queue_name: state for state in states}
    return [
        queue_row(states_by_name.get(name, QueueState(name)), figures, request)
        for name in sorted(states_by_name.keys() | figures.hours.keys() | figures.blocked.keys())
    ]


def read_rows(request: HttpRequest) -> list[QueueRow]:
    """Read a row for each queue that is in use."""
    states = read_queues(
        get_connection(),
        limit=COUNT_AT_MOST,
        unresponsive_after=get_settings().unresponsive_after,
    )
    return queue_rows(states, read_figures(), request)


def queue_row(state: QueueState, figures: QueueFigures, request: HttpRequest) -> QueueRow:
    """Return the row of one queue."""
    name = state.queue_name
    hour = figures.hours.get(name)
    return QueueRow(
        state=state,
        hour=hour,
        blocked=Count(figures.blocked.get(name, 0), is_cut=figures.is_cut),
        address=admin_url(request, "queueconfig", "change", name),
        pending=admin_url(request, "activejob", status="pending", queue=name),
        running=admin_url(request, "activejob", status="running", queue=name),
        retried=admin_url(request, "activejob", status="failed", queue=name),
        dead_url=admin_url(request, "activejob", status="dead", queue=name, since="hour"),
        switch=admin_url(
            request, "queueconfig", "resume" if state.is_paused else "pause", queue=name
        ),
    )


def read_list(page: ListPage, request: HttpRequest) -> dict[str, Any]:
    """Return all queues that are declared, configured or in use, paused ones first."""
    configured = page.get_queryset(request).in_bulk()
    sees_jobs = has_permission(request.user, "django_pgjobs.view_activejob")
    rows = (with_timeout(lambda: read_rows(request)) if sees_jobs else None) or []
    used = {row.state.queue_name: row for row in rows}
    names = known_queues([*configured, *used])
    queues = [configured.get(name) or QueueConfig(queue_name=name) for name in names]
    queues.sort(key=lambda queue: not queue.paused)
    return {
        "queues": [(queue, used.get(queue.pk)) for queue in queues],
        "has_counts": bool(used),
        "target": DEFAULT_TARGET_WAIT,
        "may_pause": has_permission(request.user, actions.PAUSE_QUEUE),
    }
