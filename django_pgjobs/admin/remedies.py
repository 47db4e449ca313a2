"""Remedies: the button beside each problem of the overview."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from django.http import HttpRequest
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ..administration.actors import may
from ..administration.operations import MANAGE_BREAKER, PAUSE_QUEUE, REDRIVE_JOB
from ..administration.workers import MANAGE_WORKER
from ..observability.problems import Problem, Subject
from .addresses import address_of

#: Rights to see a problem about each subject; the site's own problems need none.
_RIGHTS: Final[Mapping[Subject, str]] = {
    Subject.PAUSED_QUEUE: "django_pgjobs.view_activejob",
    Subject.QUEUE: "django_pgjobs.view_activejob",
    Subject.JOB: "django_pgjobs.view_activejob",
    Subject.DEAD_JOBS: "django_pgjobs.view_completedjob",
    Subject.OPEN_BREAKER: "django_pgjobs.view_breaker",
    Subject.BREAKER: "django_pgjobs.view_breaker",
    Subject.WORKER: "django_pgjobs.view_jobworker",
    Subject.SCHEDULE: "django_pgjobs.view_cronschedule",
    Subject.DATABASE: "django_pgjobs.view_databasestate",
    Subject.TENANT_MOVE: "django_pgjobs.view_databasestate",
}

#: Where to look at each subject: the label of the button, the model and its page.
_PLACES: Final[Mapping[Subject, tuple[Any, str, str]]] = {
    Subject.PAUSED_QUEUE: (gettext_lazy("See the queue"), "queueconfig", "change"),
    Subject.QUEUE: (gettext_lazy("See the queue"), "queueconfig", "change"),
    Subject.JOB: (gettext_lazy("See the jobs"), "activejob", "changelist"),
    Subject.OPEN_BREAKER: (gettext_lazy("See the breakers"), "breaker", "changelist"),
    Subject.BREAKER: (gettext_lazy("See the breakers"), "breaker", "changelist"),
    Subject.WORKER: (gettext_lazy("See the workers"), "jobworker", "changelist"),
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
    """

    label: str
    address: str
    action: str = ""
    key: str = ""


def is_visible(problem: Problem, request: HttpRequest) -> bool:
    """Return whether the user may know of a problem."""
    right = _RIGHTS.get(problem.subject)
    return right is None or may(request.user, right)


def remedy_of(problem: Problem, request: HttpRequest) -> Remedy | None:
    """Return the button of a problem: to mend it, or else to see what it is about."""
    return _mend(problem, request) or _look(problem, request)


def _mend(problem: Problem, request: HttpRequest) -> Remedy | None:
    name, user = problem.name, request.user
    match problem.subject:
        case Subject.PAUSED_QUEUE if may(user, PAUSE_QUEUE):
            label = _("Resume %(queue)s…") % {"queue": name}
            return Remedy(label, address_of(request, "queueconfig", "resume", queue=name))
        case Subject.DEAD_JOBS if name and may(user, REDRIVE_JOB):
            query = {"status": "dead", "fingerprint": name}
            address = address_of(request, "completedjob", "redrive", **query)
            return Remedy(_("Redrive them…"), address)
        case Subject.WORKER if may(user, MANAGE_WORKER):
            return Remedy(_("Run them now…"), address_of(request, "jobworker", "run", id=name))
        case Subject.OPEN_BREAKER if may(user, MANAGE_BREAKER):
            return Remedy(_("Probe now"), address_of(request, "breaker"), "probe_breakers", name)
    return None


def _look(problem: Problem, request: HttpRequest) -> Remedy | None:
    if problem.subject not in _PLACES:
        return None
    label, model, page = _PLACES[problem.subject]
    args = [problem.name] if page == "change" else []
    query = {"job": problem.name} if problem.subject is Subject.JOB else {}
    return Remedy(str(label), address_of(request, model, page, *args, **query))
