"""Prefetch for a list of jobs: last errors, usual run times and obstacles of all its rows."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Final

from django.db import connections
from django.db.models import Count
from django.db.models.functions import Right
from django.utils import timezone
from django.utils.translation import gettext as _

from ...conf import get_settings
from ...models import ActiveJob, JobWorker, QueueConfig, TenantConfig
from ...observability.obstacles import attempts_of
from ...observability.tracebacks import own_frames
from ...states import JobStatus
from ...store.observe import UsualTime, read_usual_times

#: States whose last attempt tells why.
_AFTER_FAILURE: Final = frozenset(
    {JobStatus.FAILED, JobStatus.RETRYABLE, JobStatus.DEAD, JobStatus.CANCELLED}
)

#: Finished jobs of each name from which to tell what is usual; the page of a job looks at more.
_USUAL_OF: Final = 100

#: The end of a traceback has the frames nearest to the error.
_END_OF_TRACEBACK: Final = 4_000


@dataclass(frozen=True, slots=True)
class Facts:
    """Facts about the jobs of a list.

    Attributes:
        now: when they were read.
        shows_payloads: to this user.
        attempts: the last one that did not succeed, by the id of the job.
        usual: how long jobs take, by name.
        obstacles: why pending jobs are not claimed, by id.
        silent: workers without a heartbeat for the length of a lease.
    """

    now: datetime
    shows_payloads: bool
    attempts: Mapping[int, Any] = field(default_factory=dict)
    usual: Mapping[str, UsualTime] = field(default_factory=dict)
    obstacles: Mapping[int, str] = field(default_factory=dict)
    silent: frozenset[str] = frozenset()

    def place_of(self, job: Any) -> str:
        """Return file and line in the site's own code where the last error was raised."""
        attempt = self.attempts.get(job.pk)
        frames = own_frames(attempt.end_of_traceback or "") if attempt else []
        return f"{frames[-1].path}:{frames[-1].line}" if frames else ""


def read_facts(jobs: Sequence[Any], *, shows_payloads: bool) -> Facts:
    """Return what there is to know about the jobs of a page."""
    by_status = {status: [job for job in jobs if job.status == status] for status in JobStatus}
    after_failure = [job for status in _AFTER_FAILURE for job in by_status[status]]
    running, pending = by_status[JobStatus.RUNNING], by_status[JobStatus.PENDING]
    workers = list(JobWorker.objects.only("queues", "heartbeat_at")) if running or pending else []
    now = timezone.now()
    alive = [one for one in workers if now - one.heartbeat_at < get_settings().lease_duration]
    return Facts(
        now=now,
        shows_payloads=shows_payloads,
        attempts=_read_attempts(after_failure, shows_payloads=shows_payloads)
        if after_failure
        else {},
        usual=_read_usual(job.job_name for job in running) if running else {},
        obstacles=_find_obstacles(pending, alive) if pending else {},
        silent=frozenset(one.pk for one in workers) - {one.pk for one in alive},
    )


def _read_attempts(jobs: Sequence[Any], *, shows_payloads: bool) -> dict[int, Any]:
    hidden = ["traceback", "log"] + ([] if shows_payloads else ["error_message"])
    attempts = (
        attempts_of(jobs)
        .order_by("job_id", "-claim")
        .distinct("job_id")
        .defer(*hidden)
        .annotate(end_of_traceback=Right("traceback", _END_OF_TRACEBACK))
    )
    return {attempt.job_id: attempt for attempt in attempts}


def _read_usual(names: Iterable[str]) -> dict[str, UsualTime]:
    return read_usual_times(connections[get_settings().database], names, most=_USUAL_OF)


def _find_obstacles(pending: Sequence[Any], workers: Sequence[Any]) -> dict[int, str]:
    served = {queue for worker in workers for queue in worker.queues}
    queues = {job.queue_name for job in pending}
    paused = set(
        QueueConfig.objects.filter(pk__in=queues, paused=True).values_list("pk", flat=True)
    )
    full = _full_tenants({job.tenant_id for job in pending})
    obstacles = {}
    for job in pending:
        if job.queue_name in paused:
            obstacles[job.pk] = _("its queue is paused")
        elif job.queue_name not in served:
            obstacles[job.pk] = _("no worker serves its queue")
        elif job.tenant_id in full:
            obstacles[job.pk] = _("its tenant is at its cap")
    return obstacles


def _full_tenants(tenants: Iterable[int]) -> set[int]:
    """Return those of ``tenants`` that run as many jobs as they may."""
    capped = TenantConfig.objects.filter(pk__in=tenants, max_concurrent_jobs__isnull=False)
    caps = dict(capped.values_list("pk", "max_concurrent_jobs"))
    if not caps:
        return set()
    # The second condition is that of the index of running jobs.
    running = ActiveJob.objects.running().filter(locked_at__isnull=False, tenant_id__in=caps)
    counts = dict(running.values_list("tenant_id").annotate(Count("pk")))
    return {tenant for tenant, cap in caps.items() if counts.get(tenant, 0) >= cap}


def is_unusual(time: timedelta, usual: UsualTime | None) -> bool:
    """Return whether a job runs far longer than others of its name."""
    return usual is not None and time > max(timedelta(seconds=10), 5 * usual.median)
