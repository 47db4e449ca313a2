"""Notices of pauses. A pause is deliberate, so it is a problem only once its jobs are late."""

from __future__ import annotations

from dataclasses import dataclass

from django.http import HttpRequest

from ...models import ActiveJob, BulkAct
from ...monitoring.wait_reasons import Pause, explain_pause, read_reasons
from ...operations.access.actors import has_permission
from ...operations.access.tenants import tenant_scope
from .fixes import remedy_button


@dataclass(frozen=True, slots=True)
class PauseNotice:
    """What is paused, why, and the URL that resumes it. What the user may not see is empty."""

    text: str
    reason: str
    resume: str


def describe_pause(request: HttpRequest, pause: Pause) -> PauseNotice:
    """Return the notice of a paused job name or queue."""
    reason = explain_pause(pause)
    sees_all = tenant_scope(request.user) is None
    button = remedy_button(reason.remedy, request)
    return PauseNotice(
        reason.text, pause.pause_reason if sees_all else "", button.url if button else ""
    )


def read_redrive_pauses(request: HttpRequest, action: BulkAct) -> list[PauseNotice]:
    """Return the pauses that hold back the jobs that a bulk action has redriven most recently."""
    if not has_permission(request.user, "django_pgjobs.view_activejob"):
        return []
    # ``watched`` has the ids of those jobs.
    jobs = ActiveJob.objects.filter(pk__in=action.watched)
    by_job = read_reasons(list(jobs.only("job_name", "queue_name", "tenant_id")))
    pauses = {
        reason.text: reason.state
        for reasons in by_job.values()
        for reason in reasons
        if isinstance(reason.state, Pause)
    }
    return [describe_pause(request, pauses[text]) for text in sorted(pauses)]
