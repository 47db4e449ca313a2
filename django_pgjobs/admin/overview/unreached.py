"""The overview's notice of workflows that completed without reaching an unfinished step.

For example, a job waits to retry its step "charge", and a deploy then removes that step from the
handler. The next replay returns without calling it, so the job completes with the step undone.

A correct handler may end early too, so this is not reported as a problem, and sends no alert.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Final

from django.http import HttpRequest

from ...administration.access.actors import has_permission
from ...administration.access.tenants import filter_by_tenants, tenant_scope
from ...conf import get_connection, get_settings
from ...models import CompletedJob
from ...models.steps import unreached_steps
from ...observability.jobs.repairs import advise_on_unreached
from ...observability.status.health import DEAD_WITHIN
from ...observability.status.problems import format_job_count
from ...states import JobStatus
from ...store.monitoring.server import read_now
from ...translation import ngettext
from ..common.links import admin_url
from ..common.shards import with_shard
from ..common.timeouts import with_timeout

#: How many of the latest unreached steps are read, and how many job names get a notice.
_STEPS_READ: Final = 1_000
_NOTICES: Final = 5


@dataclass(frozen=True, slots=True)
class UnreachedSteps:
    """The notice for one job name, with the URL of its latest job. ``shard`` may be empty."""

    shard: str
    text: str
    advice: str
    url: str


def read_unreached_steps(request: HttpRequest) -> list[UnreachedSteps]:
    """Return the current shard's notices about the last day's jobs that the user may see."""
    if not has_permission(request.user, "django_pgjobs.view_completedjob"):
        return []
    return with_timeout(partial(_read, request)) or []


def _read(request: HttpRequest) -> list[UnreachedSteps]:
    since = read_now(get_connection()) - DEAD_WITHIN
    recent = filter_by_tenants(unreached_steps(), tenant_scope(request.user)).filter(
        unreached_at__gt=since
    )
    rows = list(recent.order_by("-unreached_at").values_list("job_id", "name")[:_STEPS_READ])
    step_by_job = dict(rows)
    if not step_by_job:
        return []
    # A job that is dead instead is reported as a problem.
    jobs = CompletedJob.objects.filter(
        pk__in=step_by_job, status=JobStatus.COMPLETED, completed_at__gt=since
    )
    by_name: dict[str, list[int]] = {}
    for pk, name in jobs.order_by("-completed_at").values_list("pk", "job_name"):
        by_name.setdefault(name, []).append(pk)
    settings = get_settings()
    return [
        UnreachedSteps(
            shard=settings.database if settings.shards else "",
            text=_describe(name, ids, step_by_job[ids[0]], has_more=len(rows) == _STEPS_READ),
            advice=advise_on_unreached(),
            url=with_shard(
                admin_url(request, "completedjob", "change", ids[0]), settings.database
            ),
        )
        for name, ids in list(by_name.items())[:_NOTICES]
    ]


def _describe(name: str, ids: list[int], step: str, *, has_more: bool) -> str:
    text = ngettext(
        "%(jobs)s %(name)s job completed without reaching its unfinished step '%(step)s'.",
        "%(jobs)s %(name)s jobs completed without reaching an unfinished step, such as "
        "'%(step)s'.",
        len(ids),
    )
    return text % {
        "jobs": format_job_count(len(ids), has_more=has_more),
        "name": name,
        "step": step,
    }
