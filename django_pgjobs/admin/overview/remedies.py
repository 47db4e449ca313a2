"""Remedies: the button beside each problem of the overview."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from django.http import HttpRequest
from django.utils import timezone
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration.actors import may
from ...administration.operations import MANAGE_BREAKER, PAUSE_QUEUE, REDRIVE_JOB
from ...administration.workers import MANAGE_WORKER
from ...models import Breaker, QueueConfig
from ...observability.health import DEAD_WITHIN
from ...observability.problems import Problem, Subject
from ...states import JobStatus
from ..common.links import address_of

#: Rights to see a problem about each subject; the site's own problems need none.
_RIGHTS: Final[Mapping[Subject, str]] = {
    Subject.PAUSED_QUEUE: "django_pgjobs.view_activejob",
    Subject.QUEUE: "django_pgjobs.view_activejob",
    Subject.JOB: "django_pgjobs.view_activejob",
    Subject.DEAD_JOBS: "django_pgjobs.view_completedjob",
    Subject.OPEN_BREAKER: "django_pgjobs.view_breaker",
    Subject.BREAKER: "django_pgjobs.view_breaker",
    Subject.WORKER: "django_pgjobs.view_jobworker",
    Subject.DRAINS: "django_pgjobs.view_activejob",
    Subject.PENDING_JOBS: "django_pgjobs.view_activejob",
    Subject.SCHEDULE: "django_pgjobs.view_cronschedule",
    Subject.DATABASE: "django_pgjobs.view_databasestate",
    Subject.TENANT_MOVE: "django_pgjobs.view_databasestate",
}

#: Where to look at each subject: the label of the button, the model and its page.
_PLACES: Final[Mapping[Subject, tuple[Any, str, str]]] = {
    Subject.PAUSED_QUEUE: (gettext_lazy("See the queue"), "queueconfig", "change"),
    Subject.QUEUE: (gettext_lazy("See the queue"), "queueconfig", "change"),
    Subject.JOB: (gettext_lazy("See the jobs"), "activejob", "changelist"),
    Subject.DEAD_JOBS: (gettext_lazy("See the jobs"), "completedjob", "changelist"),
    Subject.OPEN_BREAKER: (gettext_lazy("See the breakers"), "breaker", "changelist"),
    Subject.BREAKER: (gettext_lazy("See the breakers"), "breaker", "changelist"),
    Subject.WORKER: (gettext_lazy("See the workers"), "jobworker", "changelist"),
    Subject.DRAINS: (gettext_lazy("See the workers"), "jobworker", "changelist"),
    Subject.PENDING_JOBS: (gettext_lazy("See the jobs"), "activejob", "changelist"),
    Subject.SCHEDULE: (gettext_lazy("See the schedules"), "cronschedule", "changelist"),
    Subject.DATABASE: (gettext_lazy("See how to end it"), "databasestate", "changelist"),
}


@dataclass(frozen=True, slots=True)
class Remedy:
    """A button that mends a problem, or leads to where that is done; with "…" if it asks there.

    Attributes:
        label: of the button.
        address: that it leads to.
        action: of the list at that address, to be done at once to the row ``key``; empty for none.
        key: of that row.
        about: address of what the problem is about, to look at first.
    """

    label: str
    address: str
    action: str = ""
    key: str = ""
    about: str = ""


def is_visible(problem: Problem, request: HttpRequest) -> bool:
    """Return whether the user may know of a problem."""
    right = _RIGHTS.get(problem.subject)
    return right is None or may(request.user, right)


def remedy_of(problem: Problem, request: HttpRequest) -> Remedy | None:
    """Return the button of a problem: to mend it, or else to see what it is about."""
    look = _look(problem, request)
    if look is None:
        return None
    return replace(_mend(problem.subject, problem.name, request) or look, about=look.address)


def remedy_for_job(job: Any, request: HttpRequest) -> Remedy | None:
    """Return the button that ends the wait of a job behind a breaker or in a paused queue."""
    if job.status == JobStatus.BLOCKED:
        kind, _space, name = (job.held_by or "").partition(" ")
        if kind == "breaker" and Breaker.objects.filter(pk=name, state="open").exists():
            return _mend(Subject.OPEN_BREAKER, name, request)
    paused = QueueConfig.objects.filter(pk=job.queue_name, paused=True)
    if job.status == JobStatus.PENDING and paused.exists():
        return _mend(Subject.PAUSED_QUEUE, job.queue_name, request)
    return None


def _mend(subject: Subject, name: str, request: HttpRequest) -> Remedy | None:
    user = request.user
    match subject:
        case Subject.PAUSED_QUEUE if may(user, PAUSE_QUEUE):
            label = _("Resume %(queue)s…") % {"queue": name}
            return Remedy(label, address_of(request, "queueconfig", "resume", queue=name))
        case Subject.DEAD_JOBS if name and may(user, REDRIVE_JOB):
            # Those that the problem has counted, and none that died of it weeks ago.
            since = (timezone.now() - DEAD_WITHIN).isoformat(timespec="minutes")
            query = {"status": "dead", "fingerprint": name, "since": since}
            address = address_of(request, "completedjob", "redrive", **query)
            return Remedy(_("Redrive…"), address)
        case Subject.WORKER if may(user, MANAGE_WORKER):
            return Remedy(_("Run them now…"), address_of(request, "jobworker", "run", id=name))
        case Subject.OPEN_BREAKER if may(user, MANAGE_BREAKER):
            return Remedy(_("Probe now"), address_of(request, "breaker"), "probe_breakers", name)
    return None


def _look(problem: Problem, request: HttpRequest) -> Remedy | None:
    if problem.subject not in _PLACES:
        return None
    label, model, page = _PLACES[problem.subject]
    if model == "jobworker" and not may(request.user, _RIGHTS[Subject.WORKER]):
        return None
    args = [problem.name] if page == "change" else []
    query = {
        Subject.JOB: {"job": problem.name},
        Subject.PENDING_JOBS: {"status": "pending", "queue": problem.name},
        Subject.DEAD_JOBS: {"status": "dead", "q": problem.name and f"fingerprint:{problem.name}"},
    }.get(problem.subject, {})
    return Remedy(str(label), address_of(request, model, page, *args, **query))
