"""The overview's notice of customers' dead webhooks, which are not a problem of the site."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from django.http import HttpRequest

from ...conf import get_connection, get_settings
from ...monitoring.status.health import DEAD_WITHIN
from ...monitoring.status.problems import COUNT_AT_MOST, format_job_count
from ...operations.access.actors import has_permission
from ...states import EVENT_JOBS
from ...store.monitoring.errors import count_dead_webhooks
from ..common.links import admin_url
from ..common.shards import with_shard
from ..common.timeouts import cached_with_timeout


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
    url = admin_url(request, "completedjob", "changelist", status="dead", job=EVENT_JOBS[0])
    shard = settings.database if settings.shards else ""
    return [DeadWebhooks(shard, format_job_count(count), with_shard(url, settings.database))]
