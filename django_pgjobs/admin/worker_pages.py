"""What each worker is running, draining a worker, and recovering a dead worker's jobs."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from django.contrib import messages
from django.db import models
from django.db.models.functions import Now
from django.http import HttpRequest

from ..conf import get_connection, get_settings
from ..exceptions import OperationError
from ..models import ActiveJob, JobWorker
from ..monitoring.durations import duration
from ..operations.access.actors import User
from ..operations.actions import workers
from ..shards import on_shard
from ..states import JobStatus
from ..store.monitoring.lists import WorkerRow, list_workers
from ..utils.translation import gettext as _
from ..utils.translation import ngettext
from .common.pagers import Paged, Pager
from .common.timeouts import with_timeout
from .confirmations.base import Prompt, RowConfirmation
from .jobs.lists import LISTS_BY_STATE
from .jobs.tables import visible_jobs
from .overview import hosts
from .workers import JobWorkerAdmin

_WORKERS_AT_MOST: Final = 100
_JOBS_AT_MOST: Final = 200


def _drain_prompt(worker: JobWorker) -> Prompt:
    others = hosts.claiming_workers().exclude(pk=worker.pk)
    unserved = set(worker.queues).difference(*others.values_list("queues", flat=True))
    effect = _(
        "The worker will finish its running jobs and claim no new ones. This takes effect at its "
        "next heartbeat, within %(time)s."
    )
    paragraphs = [
        effect % {"time": duration(get_settings().heartbeat_interval)},
        _("The process keeps running. Stop it once it is idle, or resume it."),
    ]
    if unserved:
        warning = _("No other worker serves these queues, so their jobs will wait: %(queues)s.")
        paragraphs.append(warning % {"queues": ", ".join(sorted(unserved))})
    title = _("Drain %(worker)s?") % {"worker": worker_name(worker)}
    return Prompt(title, paragraphs, _("Drain worker"))


def _drain(user: User, worker: JobWorker, reason: str) -> str:
    workers.drain_worker(user, worker.pk, reason=reason)
    with on_shard(worker._state.db):
        if hosts.workers_with_liveness().filter(pk=worker.pk, is_unresponsive=True).exists():
            raise OperationError(_("This worker is unresponsive."))
    return _("Worker %(worker)s is draining.") % {"worker": worker_name(worker)}


def _recover_prompt(worker: JobWorker) -> Prompt:
    effect = _(
        "Other workers will take over the jobs within %(time)s. Any results that this worker "
        "still reports for them will be ignored."
    )
    warning = _(
        "Make sure that its process is dead. If it has only lost its database connection, it "
        "keeps running the jobs until it notices, so they run twice at the same time."
    )
    effect %= {"time": duration(get_settings().reaper_interval)}
    return Prompt(
        title=_("Recover the jobs of %(worker)s now?") % {"worker": worker_name(worker)},
        paragraphs=[effect if hosts.find_leader() else _describe_missing_maintenance(), warning],
        button=_("Recover jobs"),
    )


def _recover(user: User, worker: JobWorker, reason: str) -> str:
    expired_ids = workers.run_jobs_of(user, worker.pk, reason=reason)
    with on_shard(worker._state.db):
        responsive = hosts.workers_with_liveness().filter(pk=worker.pk, is_unresponsive=False)
        if not expired_ids and responsive.exists():
            text = _("Worker %(worker)s is responding, so it keeps its jobs.")
            raise OperationError(text % {"worker": worker_name(worker)})
        held = ActiveJob.objects.running().filter(locked_by=worker.pk)
        if kept := held.filter(lease_expires__gt=Now()).count():
            text = _("Jobs that are locked or may have just been renewed: %(count)d. Try again.")
            raise OperationError(text % {"count": kept})
        # The leases of some jobs may have expired before.
        jobs = len({*expired_ids, *held.values_list("pk", flat=True)})
        if jobs and not hosts.find_leader():
            raise OperationError(_describe_missing_maintenance())
    if not jobs:
        return _("The jobs of %(worker)s were already recovered.") % {
            "worker": worker_name(worker)
        }
    text = ngettext(
        "%(count)d job will run again shortly.", "%(count)d jobs will run again shortly.", jobs
    )
    return text % {"count": jobs}


def _describe_missing_maintenance() -> str:
    return _(
        "The jobs aren't recovered until the maintenance process runs. Start a worker, or "
        "manage.py pgjobs_maintain."
    )


def report_resumed(page: JobWorkerAdmin, request: HttpRequest, worker: JobWorker) -> None:
    """Say what follows from resuming a worker, which may have died while it was draining."""
    if hosts.claiming_workers().filter(pk=worker.pk).exists():
        text = _("Worker %(worker)s may claim jobs again from its next heartbeat.")
        level = messages.SUCCESS
    else:
        text = _("Worker %(worker)s is resumed, but it is unresponsive and claims no jobs.")
        level = messages.WARNING
    page.message_user(request, text % {"worker": worker_name(worker)}, level)


DRAIN: Final[RowConfirmation[JobWorker]] = RowConfirmation(
    permission=workers.MANAGE_WORKER, prompt=_drain_prompt, run=_drain
)
RECOVER: Final[RowConfirmation[JobWorker]] = RowConfirmation(
    permission=workers.MANAGE_WORKER,
    prompt=_recover_prompt,
    run=_recover,
    is_dangerous=True,
)


def worker_name(worker: JobWorker) -> str:
    """Return a worker's display name: its hostname and process id."""
    return f"{worker.hostname}:{worker.pid}"


def read_list(page: JobWorkerAdmin, request: HttpRequest) -> dict[str, Any]:
    """Return the workers with their jobs, and the maintenance leader."""
    worker_page = with_timeout(lambda: _read_workers(Pager(request, _WORKERS_AT_MOST)))
    listed: list[WorkerRow] = worker_page or []
    return {
        "heading": with_timeout(_read_heading) or _("Workers"),
        "release": get_settings().current_release,
        "workers": worker_page,
        "rows": with_timeout(lambda: _with_slots(listed)),
        "unresponsive": [worker for worker in listed if worker.is_unresponsive and worker.running],
        "leader": hosts.find_leader(),
        "may_manage": page.has_manage_permission(request),
    }


def read_worker(page: JobWorkerAdmin, request: HttpRequest, worker: JobWorker) -> dict[str, Any]:
    """Return a worker, its slots and its running jobs."""
    jobs = visible_jobs(page.admin_site, request).get(ActiveJob)
    context: dict[str, Any] = {
        "title": _("Worker %(worker)s") % {"worker": worker_name(worker)},
        "worker": hosts.workers_with_liveness().filter(pk=worker.pk).first() or worker,
        "slots": hosts.worker_slots(worker),
        "leader": hosts.find_leader(),
        "may_see_jobs": jobs is not None,
        "jobs": None,
        "may_manage": page.has_manage_permission(request),
    }
    if jobs is not None:
        context["jobs"] = with_timeout(lambda: _read_running(request, worker, jobs))
    return context


def _read_running(
    request: HttpRequest, worker: JobWorker, jobs: models.QuerySet[Any]
) -> Paged[Any]:
    running = LISTS_BY_STATE[JobStatus.RUNNING]
    rows = running.keyset.order(running.select(jobs).filter(locked_by=worker.pk))
    return Pager(request, _JOBS_AT_MOST).read(rows.only("job_name", "queue_name", "locked_at"))


def _read_workers(pager: Pager) -> Paged[WorkerRow]:
    rows = list_workers(
        get_connection(),
        unresponsive_after=get_settings().unresponsive_after,
        limit=pager.limit,
        skipped=pager.skipped,
    )
    return pager.cut(rows)


def _with_slots(worker_rows: list[WorkerRow]) -> list[tuple[WorkerRow, list[hosts.Slots]]]:
    rows = JobWorker.objects.in_bulk([worker.worker_id for worker in worker_rows])
    return [
        (worker, hosts.worker_slots(rows[worker.worker_id]))
        for worker in worker_rows
        if worker.worker_id in rows
    ]


def _read_heading() -> str:
    counts = Counter(hosts.workers_with_liveness().values_list("is_unresponsive", flat=True))
    alive = counts[False]
    unresponsive = counts[True]
    text = ngettext("%(count)d worker", "%(count)d workers", alive) % {"count": alive}
    if not unresponsive:
        return text
    values = {"workers": text, "count": unresponsive}
    return _("%(workers)s alive, %(count)d unresponsive") % values
