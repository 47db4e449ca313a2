"""Notices of pauses. A pause is deliberate, so it is a problem only once its jobs are late."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from django.http import HttpRequest

from ...conf import get_connection
from ...models import ActiveJob, BulkAct, QueueConfig
from ...operations.access.actors import has_permission
from ...operations.access.tenants import tenant_scope
from ...operations.actions import PAUSE_QUEUE
from ...store.pauses import JobPauseState, read_job_pauses
from ...utils.translation import gettext as _
from ..common.links import admin_url


@dataclass(frozen=True, slots=True)
class PauseNotice:
    """What is paused, why, and the URL that resumes it. What the user may not see is empty."""

    text: str
    reason: str
    resume: str


def describe_pauses(
    request: HttpRequest, names: Iterable[JobPauseState], queues: Iterable[QueueConfig] = ()
) -> list[PauseNotice]:
    """Return a notice for each paused job name and queue, if the user may see jobs."""
    if not has_permission(request.user, "django_pgjobs.view_activejob"):
        return []
    return [
        *(describe_paused_name(request, pause.job_name, pause.pause_reason) for pause in names),
        *(describe_paused_queue(request, queue.pk, queue.pause_reason) for queue in queues),
    ]


def describe_paused_name(request: HttpRequest, name: str, reason: str) -> PauseNotice:
    """Return the notice of a paused job name."""
    url = admin_url(request, "activejob", "resume-job", job=name)
    return _notice(request, _("%(job)s is paused.") % {"job": name}, reason, url)


def describe_paused_queue(request: HttpRequest, name: str, reason: str) -> PauseNotice:
    """Return the notice of a paused queue."""
    url = admin_url(request, "queueconfig", "resume", queue=name)
    return _notice(request, _("Queue %(queue)s is paused.") % {"queue": name}, reason, url)


def _notice(request: HttpRequest, text: str, reason: str, url: str) -> PauseNotice:
    sees_all = tenant_scope(request.user) is None
    may_resume = has_permission(request.user, PAUSE_QUEUE)
    return PauseNotice(text, reason if sees_all else "", url if may_resume else "")


def read_redrive_pauses(request: HttpRequest, action: BulkAct) -> list[PauseNotice]:
    """Return the pauses that hold back the jobs that a bulk action has redriven most recently."""
    # ``watched`` has the ids of those jobs.
    jobs = ActiveJob.objects.filter(pk__in=action.watched).values_list("job_name", "queue_name")
    names = {job_name for job_name, _queue in jobs}
    queues = {queue for _job_name, queue in jobs}
    return describe_pauses(
        request,
        [
            pause
            for pause in read_job_pauses(get_connection())
            if names.intersection(pause.job_names)
        ],
        QueueConfig.objects.filter(pk__in=queues, paused=True).order_by("pk"),
    )
