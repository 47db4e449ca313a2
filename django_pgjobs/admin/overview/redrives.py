"""The overview's notices of bulk redrives that are under way.

If one of them will reach all the dead jobs of a problem, the overview doesn't offer another retry.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Final

from django.http import HttpRequest

from ...conf import get_connection, get_settings
from ...models import BulkAct
from ...monitoring.status.problems import Problem
from ...operations.access.actors import has_permission
from ...operations.access.tenants import tenant_scope
from ...operations.bulk.requests import requested_filter
from ...operations.filters import UnsuccessfulFilter
from ...producer.options import to_aware_utc
from ...states import JobStatus
from ...store.monitoring.server import read_now
from ..common.links import admin_url
from ..common.shards import with_shard

_REDRIVES_AT_MOST: Final = 10


@dataclass(frozen=True, slots=True)
class Redrive:
    """An unfinished bulk redrive, as of the server's time ``now``.

    Attributes:
        url: Its progress page, or empty if the user may not open that.
        has_all_tenants: Whether it applies to every tenant that the user sees.
    """

    action: BulkAct
    now: datetime
    url: str
    has_all_tenants: bool

    def covers(self, problem: Problem) -> bool:
        """Return whether it is certain to reach all the dead jobs of a problem."""
        job_filter = requested_filter(self.action)
        asked_at = to_aware_utc(self.action.asked_at)
        # Only a problem of dead jobs has ``advice`` to redrive. ``age`` and ``last_age`` are the
        # times since the first and the latest of them died.
        if not problem.advice or problem.age is None or problem.last_age is None:
            return False
        if not (self.has_all_tenants and isinstance(job_filter, UnsuccessfulFilter)):
            return False
        if not self._selects_same_jobs(job_filter, problem):
            return False
        first_death = self.now - problem.age
        latest_death = self.now - problem.last_age
        if job_filter.since is not None and to_aware_utc(job_filter.since) > first_death:
            return False
        return latest_death < min(asked_at, to_aware_utc(job_filter.until or asked_at))

    def _selects_same_jobs(self, job_filter: UnsuccessfulFilter, problem: Problem) -> bool:
        """Return whether the filter, apart from its times, includes all of a problem's jobs."""
        if job_filter.status != JobStatus.DEAD.value:
            return False
        if job_filter.queue is not None or job_filter.batch is not None:
            return False
        # A filter with ``fault`` skips webhooks that failed at a customer's endpoint. So do
        # problems, except those of a user who is limited to some tenants.
        if job_filter.fault is not None and self.action.tenants is not None:
            return False
        job_names = {job_filter.job, *self.action.options.get("former_names", ())}
        # The name of a problem of dead jobs is their fingerprint.
        return (
            (job_filter.job is None or problem.job_name in job_names)
            and job_filter.fingerprint in {None, problem.name}
            and job_filter.error_classes in {None, problem.error_classes}
        )


def read_redrives(request: HttpRequest) -> list[Redrive]:
    """Return the oldest unfinished redrives that the user may see."""
    if not has_permission(request.user, "django_pgjobs.view_completedjob"):
        return []
    rows = BulkAct.objects.filter(act="redrive", ended_at=None)
    tenants = tenant_scope(request.user)
    if tenants is not None:
        rows = rows.filter(tenants__within=sorted(tenants)).exclude(tenants__within=[])
    if not (actions := list(rows.order_by("pk")[:_REDRIVES_AT_MOST])):
        return []
    now = read_now(get_connection())
    return [
        Redrive(
            action,
            now,
            url=_progress_url(action, request),
            has_all_tenants=action.tenants is None or frozenset(action.tenants) == tenants,
        )
        for action in actions
    ]


def _progress_url(action: BulkAct, request: HttpRequest) -> str:
    if not has_permission(request.user, "django_pgjobs.view_auditentry"):
        return ""
    url = admin_url(request, "auditentry", "change", action.pk)
    return with_shard(url, get_settings().database)
