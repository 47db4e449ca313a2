"""A queue's page: its state, its last hour, its pending jobs and its workers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from statistics import median
from typing import TYPE_CHECKING, Any, Final

from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect

from ...conf import get_connection, get_settings
from ...definitions.definition import queue_problems
from ...models import ActiveJob, AuditEntry, JobWorker, QueueConfig
from ...monitoring.job_figures import HOUR
from ...monitoring.status.health import read_queue_states
from ...monitoring.tenant_keys import read_tenant_labels
from ...operations.access.actors import display_actor_name, has_permission
from ...operations.actions import PAUSE_QUEUE
from ...store.monitoring.queues import PendingJobs, QueueState, read_pending
from ...store.monitoring.statistics import QueueHistory
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import may_see_payloads
from ..common.charts import Chart, chart_of_counts
from ..common.links import admin_url
from ..common.timeouts import with_timeout
from ..jobs.facts import find_usual_times
from ..overview.hosts import Slots, worker_slots, workers_with_liveness
from .rows import QueueRow, queue_row, read_figures

if TYPE_CHECKING:
    from .model_admin import QueueConfigAdmin

#: The most pending jobs that are examined and counted.
_PENDING_AT_MOST: Final = 10_000
_WORKERS_AT_MOST: Final = 1_000
_ACTIONS_AT_MOST: Final = 5

#: Labels for the audit log actions whose subject is a queue.
_ACTIONS: Final = {
    "pause queue": gettext_lazy("%(actor)s paused the queue"),
    "resume queue": gettext_lazy("%(actor)s resumed the queue"),
    "change queue": gettext_lazy("%(actor)s changed the settings"),
    "set target": gettext_lazy("%(actor)s set the target wait time"),
}


@dataclass(frozen=True, slots=True)
class QueueWorker:
    """A worker of this queue, how many of the queue's jobs it is running, and its other queues."""

    worker: JobWorker
    jobs: int
    others: str
    slots: Slots


@dataclass(frozen=True, slots=True)
class PendingRow:
    """The pending jobs with one job name.

    Attributes:
        usual: the median run time of recent jobs, if known.
        tenants: the tenants with the most pending jobs, as (tenant, count).
    """

    found: PendingJobs
    usual: timedelta | None
    tenants: list[tuple[int, int]]
    url: str


def show_queue(page: QueueConfigAdmin, request: HttpRequest, name: str) -> HttpResponse:
    """Show a queue, whether or not it has a row. A POST saves its settings."""
    page.require_view(request)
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
    return page.render(
        request,
        "pgjobs/queue.html",
        title=_("Queue %(queue)s") % {"queue": name},
        parents=(),
        config=config,
        form=form if page.has_change_permission(request, config) else None,
        may_delete=not config._state.adding and page.has_delete_permission(request, config),
        may_pause=has_permission(request.user, PAUSE_QUEUE),
        **_read_sections(name, request),
    )


def _read_sections(name: str, request: HttpRequest) -> dict[str, Any]:
    row = with_timeout(lambda: _read_row(name, request))
    # Each section has the model that the user must be allowed to view, and a function to read it.
    sections: dict[str, tuple[str, Callable[[], Any]]] = {
        "pending": ("activejob", lambda: _read_pending(name, request)),
        "workers": ("jobworker", lambda: _read_workers(name)),
        "actions": ("auditentry", lambda: _read_actions(name)),
    }
    permitted = {
        section: read
        for section, (model, read) in sections.items()
        if has_permission(request.user, f"django_pgjobs.view_{model}")
    }
    results = {section: with_timeout(read) for section, read in permitted.items()}
    tenants = [tenant for line in results.get("pending") or () for tenant, _jobs in line.tenants]
    return {
        "row": row,
        "chart": _hour_chart(row.hour) if row and row.hour else None,
        "empty_in": _time_to_empty(row) if row else None,
        "sees": permitted.keys(),
        "tenant_names": read_tenant_labels(tenants, shows_payloads=may_see_payloads(request)),
        **results,
    }


def _read_row(name: str, request: HttpRequest) -> QueueRow:
    states = read_queue_states(
        get_connection(), unresponsive_after=get_settings().unresponsive_after, queue=name
    )
    return queue_row(next(iter(states), QueueState(name)), read_figures(), request)


def _hour_chart(hour: QueueHistory) -> Chart | None:
    failed = [retried + dead for retried, dead in zip(hour.failed, hour.dead, strict=True)]
    if not any([*hour.completed, *failed]):
        return None
    return chart_of_counts(HOUR.read_start(), HOUR.period, hour.completed, failed)


def _time_to_empty(row: QueueRow) -> timedelta | None:
    """Estimate the time to finish the pending jobs, from the median rate of non-idle minutes."""
    if row.state.pending >= _PENDING_AT_MOST:
        return None
    busy = [count for count in row.hour.completed if count] if row.hour else []
    return timedelta(minutes=row.state.pending / median(busy)) if busy else None


def _read_pending(name: str, request: HttpRequest) -> list[PendingRow]:
    pending = read_pending(get_connection(), name, most=_PENDING_AT_MOST)
    usual = find_usual_times({jobs.job_name for jobs in pending})
    return [
        PendingRow(
            jobs,
            usual=usual[jobs.job_name].median if jobs.job_name in usual else None,
            tenants=list(zip(jobs.tenants, jobs.tenant_jobs, strict=True)),
            url=admin_url(request, "activejob", status="pending", queue=name, job=jobs.job_name),
        )
        for jobs in pending
    ]


def _read_actions(name: str) -> list[tuple[datetime, str, str]]:
    entries = AuditEntry.objects.filter(subject=name, act__in=_ACTIONS)
    return [
        (
            entry.acted_at,
            _ACTIONS[entry.act] % {"actor": display_actor_name(entry.actor)},
            entry.reason,
        )
        for entry in entries.order_by("-pk")[:_ACTIONS_AT_MOST]
    ]


def _read_workers(name: str) -> list[QueueWorker]:
    running = ActiveJob.objects.running().of_queue(name).filter(locked_at__isnull=False)
    jobs = Counter(running.values_list("locked_by", flat=True))
    return [
        QueueWorker(worker, jobs[worker.pk], ", ".join(sorted(set(worker.queues) - {name})), slots)
        for worker in workers_with_liveness().order_by("hostname", "pid")[:_WORKERS_AT_MOST]
        for slots in worker_slots(worker)
        if name in slots.queues
    ]
