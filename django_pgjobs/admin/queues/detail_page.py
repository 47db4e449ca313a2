"""The page of a queue: how it stands, its last hour, what is pending, and who serves it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from statistics import median
from typing import Any, Final

from django.core.exceptions import PermissionDenied
from django.db import connections
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils import timezone
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration.actors import may, shown
from ...administration.operations import PAUSE_QUEUE
from ...conf import get_settings
from ...definitions.definition import queue_problems
from ...models import ActiveJob, AuditEntry, QueueConfig
from ...observability.health import add_queue_states
from ...store.bundles import Bundle
from ...store.monitoring.minutes import QueueHistory
from ...store.monitoring.pending import PendingJobs, read_pending
from ...store.monitoring.queues import QueueState
from ..common.charts import Sparkline, sparkline
from ..common.links import address_of
from ..common.timeouts import in_time
from ..common.usual_times import add_usual_times
from ..overview.hosts import workers_with_silence
from .rows import QueueRow, failures_of, read_figures, row_of

#: Pending jobs are looked at, and counted, no further.
_PENDING_AT_MOST: Final = 10_000
_WORKERS_AT_MOST: Final = 1_000
_ACTS_AT_MOST: Final = 5

#: Those of the log whose subject is a queue, in words.
_ACTS: Final = {
    "pause queue": gettext_lazy("%(actor)s paused it"),
    "resume queue": gettext_lazy("%(actor)s resumed it"),
    "change queue": gettext_lazy("%(actor)s changed its settings"),
    "set target": gettext_lazy("%(actor)s set its target"),
}


@dataclass(frozen=True, slots=True)
class Server:
    """A worker that serves the queue.

    Attributes:
        worker: its row.
        jobs: of the queue that it runs.
        others: further queues that it serves.
    """

    worker: Any
    jobs: int
    others: str


@dataclass(frozen=True, slots=True)
class PendingRow:
    """Pending jobs of one name.

    Attributes:
        found: how many, of whom.
        usual: how long half of the last ones took at most; None if none is known.
        tenants: those that have most of them, each with the number of its jobs.
        address: of the list of them.
    """

    found: PendingJobs
    usual: timedelta | None
    tenants: list[tuple[int, int]]
    address: str


def show_queue(page: Any, request: HttpRequest, name: str) -> HttpResponse:
    """Return the page of a queue; save its settings for a POST request.

    Args:
        page: the admin of queues.
        request: of a user who may see them.
        name: of the queue, which need not have a row.

    Raises:
        PermissionDenied: the user may not see queues, or not change their settings.
        Http404: no queue can have that name.
    """
    if not page.has_view_permission(request):
        raise PermissionDenied
    config = page.get_object(request, name)
    if config is None:
        if queue_problems(name):
            raise Http404
        config = QueueConfig(queue_name=name)
    form = page.form(request.POST if request.method == "POST" else None, instance=config)
    if request.method == "POST":
        if not page.has_change_permission(request, config):
            raise PermissionDenied
        if form.is_valid():
            page.save_model(request, form.instance, form, change=not config._state.adding)
            page.message_user(request, _("Saved."))
            return HttpResponseRedirect(request.path)
    response: HttpResponse = page.render(
        request,
        "pgjobs/queue.html",
        title=_("Queue %(queue)s") % {"queue": name},
        parents=(),
        config=config,
        form=form if page.has_change_permission(request, config) else None,
        may_pause=may(request.user, PAUSE_QUEUE),
        **_figures_of(name, request),
    )
    return response


def _figures_of(name: str, request: HttpRequest) -> dict[str, Any]:
    row = in_time(lambda: _read_row(name, request))
    sections: dict[str, tuple[str, Callable[[], Any]]] = {
        "pending": ("activejob", lambda: _read_pending(name, request)),
        "servers": ("jobworker", lambda: _read_servers(name)),
        "acts": ("auditentry", lambda: _read_acts(name)),
    }
    seen = {
        section: read
        for section, (model, read) in sections.items()
        if may(request.user, f"django_pgjobs.view_{model}")
    }
    now = timezone.now()
    return {
        "row": row,
        "began_at": now - timedelta(hours=1),
        "until": now,
        "chart": _chart_of(row.hour) if row and row.hour else None,
        "busiest": max(row.hour.completed) if row and row.hour else 0,
        "empty_in": _time_to_empty(row) if row else None,
        "sees": seen.keys(),
        **{section: in_time(read) for section, read in seen.items()},
    }


def _read_row(name: str, request: HttpRequest) -> QueueRow:
    bundle = Bundle()
    states = add_queue_states(bundle, silent_after=get_settings().silent_after, queue=name)
    figures = read_figures(bundle)
    return row_of(next(iter(states()), QueueState(name)), figures, request)


def _chart_of(hour: QueueHistory) -> Sparkline | None:
    if not any([*hour.completed, *failures_of(hour)]):
        return None
    return sparkline(hour.completed, failures_of(hour), height=96, step=14)


def _time_to_empty(row: QueueRow) -> timedelta | None:
    """Return how long the pending jobs take at the pace of the minutes in which some ended."""
    if row.state.pending >= _PENDING_AT_MOST:
        return None
    busy = [count for count in row.hour.completed if count] if row.hour else []
    return timedelta(minutes=row.state.pending / median(busy)) if busy else None


def _read_pending(name: str, request: HttpRequest) -> list[PendingRow]:
    connection = connections[get_settings().database]
    found = read_pending(connection, name, most=_PENDING_AT_MOST)
    usual = add_usual_times(Bundle(), {jobs.job_name for jobs in found})()
    return [
        PendingRow(
            jobs,
            usual[jobs.job_name].median if jobs.job_name in usual else None,
            list(zip(jobs.tenants, jobs.tenant_jobs, strict=True)),
            address_of(request, "activejob", status="pending", queue=name, job=jobs.job_name),
        )
        for jobs in found
    ]


def _read_acts(name: str) -> list[tuple[datetime, str, str]]:
    entries = AuditEntry.objects.filter(subject=name, act__in=_ACTS)
    return [
        (entry.acted_at, _ACTS[entry.act] % {"actor": shown(entry.actor)}, entry.reason)
        for entry in entries.order_by("-pk")[:_ACTS_AT_MOST]
    ]


def _read_servers(name: str) -> list[Server]:
    running = ActiveJob.objects.running().of_queue(name).filter(locked_at__isnull=False)
    bundle = Bundle()
    owned = bundle.rows(running.only("locked_by"))
    workers = bundle.rows(workers_with_silence().order_by("hostname", "pid")[:_WORKERS_AT_MOST])
    jobs = Counter(job.locked_by for job in owned())
    return [
        Server(
            worker,
            jobs[worker.pk],
            ", ".join(sorted(set(worker.queues) - {name})),
        )
        for worker in workers()
        if name in worker.queues
    ]
