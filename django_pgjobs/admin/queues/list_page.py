"""The list of queues."""

from __future__ import annotations

from typing import Any

from django.http import HttpRequest

from ...administration import operations
from ...administration.access.actors import may
from ...models import QueueConfig
from ...store.monitoring.queues import TARGET
from ..common.lists import ListPage
from ..common.timeouts import with_timeout
from ..jobs.filters import known_queues
from .rows import read_rows


def read_list(page: ListPage, request: HttpRequest) -> dict[str, Any]:
    """Return all queues that are declared, configured or in use, paused ones first."""
    configured = page.get_queryset(request).in_bulk()
    sees_jobs = may(request.user, "django_pgjobs.view_activejob")
    rows = (with_timeout(lambda: read_rows(request)) if sees_jobs else None) or []
    used = {row.state.queue_name: row for row in rows}
    names = known_queues([*configured, *used])
    queues = [configured.get(name) or QueueConfig(queue_name=name) for name in names]
    queues.sort(key=lambda queue: not queue.paused)
    return {
        "queues": [(queue, used.get(queue.pk)) for queue in queues],
        "has_counts": bool(used),
        "target": TARGET,
        "may_pause": may(request.user, operations.PAUSE_QUEUE),
    }
