"""The overview's notices, which report something that isn't a problem of its own.

- Bulk redrives that are under way. If one of them will reach all the dead jobs of a problem, the
  overview doesn't offer another retry.
- Customers' dead webhooks, which are not a problem of the site.
- An alert heartbeat that has been stopped on purpose.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Final

from django.db.models.functions import Now
from django.http import HttpRequest

from ...conf import get_connection, get_settings, get_shards
from ...models import BulkAct
from ...models.internal import AlertState
from ...monitoring.alerts.ledger import Ledger
from ...monitoring.status.problems import COUNT_AT_MOST, DEAD_WITHIN, Problem, format_job_count
from ...operations.access.actors import has_permission
from ...operations.access.tenants import tenant_scope
from ...operations.bulk.requests import requested_filter
from ...operations.filters import UnsuccessfulFilter
from ...producer.options import to_aware_utc
from ...states import EVENT_JOBS, JobStatus
from ...store.monitoring.errors import count_dead_webhooks
from ...store.monitoring.server import read_now
from ..common.links import admin_url
from ..common.shards import with_shard
from ..common.timeouts import cached_with_timeout, with_timeout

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


@dataclass(frozen=True, slots=True)
class DeadWebhooks:
    """The number of a shard's dead webhooks, and the URL of their list. ``shard`` may be empty."""

    shard: str
    count: str
    url: str


def read_dead_webhooks(request: HttpRequest) -> list[DeadWebhooks]:
    """Return the current shard's notice, if it has one, for a user who sees all tenants."""
    settings = get_settings()
    if not (settings.outbox and has_permission(request.user, "django_pgjobs.view_completedjob")):
        return []
    read = partial(count_dead_webhooks, get_connection(), within=DEAD_WITHIN, most=COUNT_AT_MOST)
    if not (count := cached_with_timeout(request, read, "dead webhooks")):
        return []
    url = admin_url(request, "completedjob", status="dead", job=EVENT_JOBS[0], since="day")
    shard = settings.database if settings.shards else ""
    return [DeadWebhooks(shard, format_job_count(count), with_shard(url, settings.database))]


def is_heartbeat_withheld() -> bool:
    """Return whether the heartbeat has stopped, because no channel has delivered an alert.

    This isn't a worker's heartbeat. It is a periodic request to ``ALERT_HEARTBEAT_URL``, where an
    outside monitor raises the alarm if the requests stop. They are withheld while no channel can
    deliver an alert, so that the monitor alerts the operators instead.
    """
    settings = get_settings()
    # Only the first database has a heartbeat.
    if not settings.alert_heartbeat_url or get_shards()[settings.database].number:
        return False
    row = with_timeout(AlertState.objects.values_list("state", Now()).first)
    if row is None:
        return False
    state, now = row
    return Ledger.from_json(json.dumps(state)).is_delivery_overdue(
        to_aware_utc(now), settings.alert_interval
    )
