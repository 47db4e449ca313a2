"""Admin of workers: the silent ones first, what each is doing, and drains."""

from __future__ import annotations

from typing import Any, ClassVar, Final

from django.contrib import admin, messages
from django.db import connections, models
from django.http import HttpRequest
from django.template.defaultfilters import filesizeformat
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from ..administration import workers
from ..administration.actors import may
from ..conf import get_settings
from ..models import JobWorker
from ..observability.durations import duration
from ..store.monitoring.lists import WorkerRow, list_workers
from ..store.monitoring.workers import read_vitals
from .common.base import ReadOnlyAdmin
from .common.columns import moment
from .common.lists import ListPage
from .common.timeouts import in_time
from .confirmations.single import Asked, Question
from .overview.hosts import claiming_workers

_WORKERS_AT_MOST: Final = 500


def _ask_drain(worker: JobWorker) -> Asked:
    interval = duration(get_settings().heartbeat_interval)
    others = claiming_workers().exclude(pk=worker.pk)
    left = set(worker.queues).difference(*others.values_list("queues", flat=True))
    alone = _("No other worker serves these queues, so their jobs will wait: %(queues)s.")
    return Asked(
        title=_("Drain %(worker)s?") % {"worker": name_of(worker)},
        sentences=(
            _(
                "It finishes the jobs that it has and claims nothing more. It learns of it with "
                "its next heartbeat, within %(time)s."
            )
            % {"time": interval},
            _("It goes on living: stop it when it has no jobs, or let it claim again."),
            *([alone % {"queues": ", ".join(sorted(left))}] if left else []),
        ),
        button=_("Drain it"),
    )


def _drain(user: Any, worker: JobWorker, reason: str) -> str:
    workers.drain_worker(user, worker.pk, reason=reason)
    return _("Worker %(worker)s is draining.") % {"worker": name_of(worker)}


def _ask_run(worker: JobWorker) -> Asked:
    return Asked(
        title=_("Run the jobs of %(worker)s now?") % {"worker": name_of(worker)},
        sentences=(
            _(
                "Other workers take them over within %(time)s. Whatever this one still reports "
                "about them does not count."
            )
            % {"time": duration(get_settings().reaper_interval)},
            _(
                "Make sure that its process is dead. If it is only cut off from the database, its "
                "jobs go on there until it notices, and run twice at the same time."
            ),
        ),
        button=_("Run them now"),
        is_dangerous=True,
    )


def _run(user: Any, worker: JobWorker, reason: str) -> str:
    jobs = len(workers.run_jobs_of(user, worker.pk, reason=reason))
    if not jobs:
        text = _("The jobs of %(worker)s have come back already, or it was heard of again.")
        return text % {"worker": name_of(worker)}
    text = ngettext(
        "%(count)d job runs again in a moment.", "%(count)d jobs run again in a moment.", jobs
    )
    return text % {"count": jobs}


DRAIN: Final = Question(
    name="drain", permission=workers.MANAGE_WORKER, describe=_ask_drain, act=_drain
)
RUN: Final = Question(name="run", permission=workers.MANAGE_WORKER, describe=_ask_run, act=_run)


def name_of(worker: Any) -> str:
    """Return a worker's host and process id, by which people know it."""
    return f"{worker.hostname}:{worker.pid}"


@admin.register(JobWorker)
class JobWorkerAdmin(ReadOnlyAdmin, ListPage):
    """Workers that run, and dead ones that maintenance has not removed yet."""

    list_template = "pgjobs/workers.html"
    pages = (DRAIN.page, RUN.page)
    actions = ("resume_workers",)
    fields: ClassVar[Any] = (
        "worker_id",
        "hostname",
        "pid",
        "release",
        "queue_names",
        "running_text",
        "memory",
        "is_draining",
        "started",
        "heartbeat",
        "idle",
    )

    started = moment("started_at", gettext_lazy("started at"))
    heartbeat = moment("heartbeat_at", gettext_lazy("heartbeat at"))
    idle = moment("idle_since", gettext_lazy("idle since"))

    def read(self, request: HttpRequest) -> dict[str, Any]:
        """Return the workers with their jobs, and which process leads maintenance."""
        found = in_time(_read_workers)
        silent = [worker for worker in found or () if worker.is_silent]
        return {
            "heading": _("Workers")
            if found is None
            else _heading(len(found) - len(silent), len(silent)),
            "release": get_settings().current_release,
            "workers": found,
            "silent": [worker for worker in silent if worker.running],
            "leader": in_time(_read_leader),
            "may_manage": self.has_manage_permission(request),
        }

    def has_manage_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may drain workers and let them claim again."""
        return may(request.user, workers.MANAGE_WORKER)

    @admin.action(
        description=gettext_lazy("Let selected workers claim again"), permissions=["manage"]
    )
    def resume_workers(self, request: HttpRequest, queryset: models.QuerySet[Any]) -> None:
        """Let draining workers claim jobs again."""
        for worker in queryset:
            workers.resume_worker(request.user, worker.pk)
            text = _("Worker %(worker)s claims jobs again.") % {"worker": name_of(worker)}
            self.message_user(request, text, messages.SUCCESS)

    @admin.display(description=gettext_lazy("queues"))
    def queue_names(self, worker: JobWorker) -> str:
        """Return the queues that the worker serves."""
        return ", ".join(worker.queues)

    @admin.display(description=gettext_lazy("running"))
    def running_text(self, worker: JobWorker) -> str:
        """Return the number of running jobs, and the worker's concurrency."""
        return f"{worker.running}/{worker.concurrency}"

    @admin.display(description=gettext_lazy("memory"))
    def memory(self, worker: JobWorker) -> str:
        """Return the resident memory of the worker's own process."""
        return filesizeformat(worker.memory_bytes)


def _read_workers() -> list[WorkerRow]:
    settings = get_settings()
    return list_workers(
        connections[settings.database],
        silent_after=settings.silent_after,
        limit=_WORKERS_AT_MOST,
    )


def _read_leader() -> str | None:
    settings = get_settings()
    return read_vitals(
        connections[settings.database], lost_after=settings.lease_duration
    ).leader_id


def _heading(alive: int, silent: int) -> str:
    count = ngettext("%(count)d worker", "%(count)d workers", alive) % {"count": alive}
    if not silent:
        return count
    return _("%(workers)s alive, %(silent)d silent") % {"workers": count, "silent": silent}
