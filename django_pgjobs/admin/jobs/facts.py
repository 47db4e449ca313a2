"""Prefetch for a list of jobs: last errors, usual run times and obstacles of all its rows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Final

from django.db.models import QuerySet
from django.db.models.functions import Right
from django.utils import timezone
from django.utils.translation import gettext as _

from ...models import QueueConfig
from ...observability.obstacles import attempts_of
from ...observability.tracebacks import own_frames
from ...states import JobStatus
from ...store.bundles import Bundle
from ...store.monitoring.state import TenantCap, UsualTime, list_caps
from ..common.usual_times import add_usual_times
from ..overview.hosts import workers_with_silence

#: States whose last attempt tells why.
_AFTER_FAILURE: Final = frozenset(
    {JobStatus.FAILED, JobStatus.RETRYABLE, JobStatus.DEAD, JobStatus.CANCELLED}
)

#: The end of a traceback has the frames nearest to the error.
_END_OF_TRACEBACK: Final = 4_000


@dataclass(frozen=True, slots=True)
class Facts:
    """Facts about the jobs of a list.

    Attributes:
        now: when they were read.
        shows_payloads: to this user.
        is_limited: to some tenants: the user sees no workers, and not what is usual for all.
        attempts: the last one that did not succeed, by the id of the job.
        usual: how long jobs take, by name.
        obstacles: why pending jobs are not claimed, by id.
        silent: workers that have missed two heartbeats.
        queues: names of those that have settings.
    """

    now: datetime
    shows_payloads: bool
    is_limited: bool = False
    attempts: Mapping[int, Any] = field(default_factory=dict)
    usual: Mapping[str, UsualTime] = field(default_factory=dict)
    obstacles: Mapping[int, str] = field(default_factory=dict)
    silent: frozenset[str] = frozenset()
    queues: Sequence[str] = ()

    def place_of(self, job: Any) -> str:
        """Return file and line in the site's own code where the last error was raised."""
        attempt = self.attempts.get(job.pk)
        frames = own_frames(attempt.end_of_traceback or "") if attempt else []
        return f"{frames[-1].path}:{frames[-1].line}" if frames else ""


def read_facts(jobs: Sequence[Any], *, shows_payloads: bool, is_limited: bool) -> Facts:
    """Return what there is to know about the jobs of a page."""
    failed = [job for job in jobs if job.status in _AFTER_FAILURE]
    pending = [job for job in jobs if job.status == JobStatus.PENDING]
    running = {job.job_name for job in jobs if job.status == JobStatus.RUNNING}
    bundle = Bundle()
    workers = bundle.rows(workers_with_silence().only("queues", "is_draining"))
    queues = bundle.rows(QueueConfig.objects.only("paused"))
    caps = bundle.add(list_caps, {job.tenant_id for job in pending})
    attempts = bundle.rows(_last_attempts(failed, shows_payloads=shows_payloads))
    usual = add_usual_times(bundle, set() if is_limited else running)
    alive = [one for one in workers() if not one.is_silent]
    return Facts(
        now=timezone.now(),
        shows_payloads=shows_payloads,
        is_limited=is_limited,
        attempts={attempt.job_id: attempt for attempt in attempts()},
        usual=usual(),
        obstacles=_find_obstacles(pending, alive, queues(), caps()),
        silent=frozenset(one.pk for one in workers() if one.is_silent),
        queues=[queue.pk for queue in queues()],
    )


def _last_attempts(jobs: Sequence[Any], *, shows_payloads: bool) -> QuerySet[Any]:
    hidden = ["traceback", "log"] + ([] if shows_payloads else ["error_message"])
    attempts: QuerySet[Any] = (
        attempts_of(jobs)
        .order_by("job_id", "-claim")
        .distinct("job_id")
        .defer(*hidden)
        .annotate(end_of_traceback=Right("traceback", _END_OF_TRACEBACK))
    )
    return attempts


def _find_obstacles(
    pending: Sequence[Any], workers: Sequence[Any], queues: Sequence[Any], caps: list[TenantCap]
) -> dict[int, str]:
    served = {queue for worker in workers for queue in worker.queues}
    claimed = {queue for worker in workers if not worker.is_draining for queue in worker.queues}
    paused = {queue.pk for queue in queues if queue.paused}
    full = {tenant.tenant_id for tenant in caps if tenant.running >= tenant.cap}
    obstacles = {}
    for job in pending:
        if job.queue_name in paused:
            obstacles[job.pk] = _("its queue is paused")
        elif job.queue_name not in served:
            obstacles[job.pk] = _("no worker serves its queue")
        elif job.queue_name not in claimed:
            obstacles[job.pk] = _("its workers are draining")
        elif job.tenant_id in full:
            obstacles[job.pk] = _("its tenant is at its cap")
    return obstacles


def is_unusual(time: timedelta, usual: UsualTime | None) -> bool:
    """Return whether a job runs far longer than others of its name."""
    return usual is not None and time > max(timedelta(seconds=10), 5 * usual.median)
