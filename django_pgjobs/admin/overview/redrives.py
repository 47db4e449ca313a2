"""The bulk redrives that are under way, and which problems they are already fixing."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Final

from django.http import HttpRequest

from ...administration.access.actors import may
from ...administration.access.tenants import tenants_of
from ...administration.bulk.requests import from_json
from ...administration.filters import UnsuccessfulFilter
from ...conf import get_connection, get_settings
from ...models import BulkAct
from ...observability.status.problems import Problem
from ...producer.options import aware
from ...states import JobStatus
from ...store.monitoring.server import read_now
from ..common.links import admin_url
from ..common.shards import with_shard

_AT_MOST: Final = 10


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
        wanted, asked_at = from_json(self.action.wanted), aware(self.action.asked_at)
        if not problem.advice or problem.age is None or problem.last_age is None:
            return False
        return (
            self.has_all_tenants
            and isinstance(wanted, UnsuccessfulFilter)
            and (wanted.status, wanted.queue, wanted.batch) == (JobStatus.DEAD.value, None, None)
            and wanted.job in {None, problem.job_name}
            and wanted.fingerprint in {None, problem.name}
            and (wanted.since is None or aware(wanted.since) <= self.now - problem.age)
            and self.now - problem.last_age < min(asked_at, aware(wanted.until or asked_at))
        )


def read_redrives(request: HttpRequest) -> list[Redrive]:
    """Return the oldest unfinished redrives that the user may see."""
    if not may(request.user, "django_pgjobs.view_completedjob"):
        return []
    rows, tenants = BulkAct.objects.filter(act="redrive", ended_at=None), tenants_of(request.user)
    if tenants is not None:
        rows = rows.filter(tenants__within=sorted(tenants)).exclude(tenants__within=[])
    if not (actions := list(rows.order_by("pk")[:_AT_MOST])):
        return []
    now = read_now(get_connection())
    return [
        Redrive(
            one,
            now,
            _url_of(one, request),
            one.tenants is None or frozenset(one.tenants) == tenants,
        )
        for one in actions
    ]


def _url_of(action: BulkAct, request: HttpRequest) -> str:
    if not may(request.user, "django_pgjobs.view_auditentry"):
        return ""
    url = admin_url(request, "auditentry", "change", action.pk)
    return with_shard(url, get_settings().database)
