"""The overview's totals by state, and its charts of the last hour, day or week.

A ``Span`` is the time that the charts cover, divided into *periods*, each of which is one bar.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final

from django.http import HttpRequest

from ...conf import get_connection
from ...monitoring.job_figures import HOUR, WEEK, Span, read_week
from ...monitoring.status.health import HealthData
from ...monitoring.status.problems import COUNT_AT_MOST
from ...operations.access.actors import has_permission
from ...states import FINAL, JobStatus
from ...store.monitoring.queues import QueueState
from ...store.monitoring.statistics import read_periods
from ...store.monitoring.totals import count_by_state
from ..common.charts import Chart, chart_of_counts, chart_of_times
from ..common.links import admin_url
from ..common.timeouts import cached_with_timeout
from ..jobs.counts import Count
from ..jobs.lists import ALWAYS_SHOWN, LISTS_BY_STATE

#: A chart with fewer bars is mostly empty.
_BARS_AT_LEAST: Final = 5

#: Counting a job for the totals can mean reading its row.
COUNTED_AT_MOST: Final = 1_000


@dataclass(frozen=True, slots=True)
class Total:
    """The jobs in one state, and the URL of their list. Finished jobs are those of one day."""

    label: str
    count: Count
    url: str
    is_finished: bool


def read_activity(request: HttpRequest, span: Span, health: HealthData | None) -> dict[str, Any]:
    """Return the totals and the charts. Charts with few bars stay folded until the user asks."""
    since = span.read_start()
    charts = (
        _read_week_charts(request, since) if span is WEEK else _read_charts(request, span, since)
    )
    is_busy = any(chart.filled >= _BARS_AT_LEAST for chart in charts or ())
    # The totals cover the day up to the end of the current minute, whatever the span. A longer
    # span's last period can end hours from now, so counting back from there would lose hours.
    hour_ago = since if span is HOUR else HOUR.read_start()
    day_ago = HOUR.end_of(hour_ago) - timedelta(days=1)
    return {
        "totals": _read_totals(request, health.queues, day_ago) if health else [],
        "charts": charts,
        "shows_charts": is_busy or "span" in request.GET,
    }


def _read_charts(request: HttpRequest, span: Span, since: datetime) -> list[Chart] | None:
    """Chart the queues' statistics. Return [] if nothing ran, and None after a timeout."""
    cache_key = (since, span.period)
    rows = cached_with_timeout(
        request,
        lambda: read_periods(get_connection(), since, span.period, span.periods),
        cache_key,
    )
    if rows is None:
        return None
    has_activity = any(any(row) for row in rows)
    if not has_activity:
        return []
    completed, failed, waits = zip(*rows, strict=True)
    return [
        chart_of_counts(since, span.period, completed, failed),
        chart_of_times(since, span.period, waits),
    ]


def _read_week_charts(request: HttpRequest, since: datetime) -> list[Chart] | None:
    """Chart the statistics of job names, because those of queues are kept for only a day."""
    periods = cached_with_timeout(request, lambda: read_week(since), "week", since)
    if periods is None:
        return None
    if not any(period.attempts for period in periods):
        return []
    completed = [period.completed for period in periods]
    failed = [period.failed for period in periods]
    return [chart_of_counts(since, WEEK.period, completed, failed)]


def _read_totals(
    request: HttpRequest, queues: Sequence[QueueState], since: datetime
) -> list[Total]:
    """Return the totals that the user may see, or none if counting times out."""
    rows = cached_with_timeout(
        request,
        lambda: count_by_state(get_connection(), since=since, most=COUNTED_AT_MOST),
        "totals",
        since,
    )
    if rows is None:
        return []
    counts = {row.state: Count(row.jobs, row.is_cut) for row in rows}
    pending = [queue.pending for queue in queues]
    counts[JobStatus.PENDING] = Count(sum(pending), is_cut=COUNT_AT_MOST in pending)
    counts[JobStatus.RUNNING] = Count(sum(queue.running for queue in queues))
    return list(_visible_totals(request, counts))


def _visible_totals(request: HttpRequest, counts: dict[str, Count]) -> Iterator[Total]:
    sees_finished = has_permission(request.user, "django_pgjobs.view_completedjob")
    for state in filter(None, LISTS_BY_STATE):
        is_finished = state in FINAL
        if is_finished and not sees_finished:
            continue
        if counts[state].jobs or state in ALWAYS_SHOWN:
            model = "completedjob" if is_finished else "activejob"
            period = "day" if is_finished else None
            url = admin_url(request, model, status=state.value, since=period)
            yield Total(state.label.capitalize(), counts[state], url, is_finished)
