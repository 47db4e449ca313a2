"""The button next to each problem on the overview.

A ``Problem`` comes from the health check. Its ``subject`` is the kind of thing that it is about,
such as a queue, and its ``name`` says which one. For dead jobs, the name is the error's
fingerprint, and for expired jobs, their queue. Its ``remedies`` are the things to do about it: the
first is the one to try, and the others are alternatives.

A ``Fix`` is a problem's main button, and also carries its other buttons.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, Final, NamedTuple

from django.http import HttpRequest
from django.utils import timezone

from ...models import ActiveJob, Breaker, CompletedJob, QueueConfig
from ...monitoring.status.causes import MORE
from ...monitoring.status.problems import DEAD_WITHIN, Problem, Subject
from ...monitoring.status.remedies import Action, Remedy
from ...monitoring.wait_reasons import Obstacle, Reason
from ...operations.access.actors import has_permission
from ...operations.access.tenants import tenant_scope
from ...operations.actions import CANCEL_JOB, MANAGE_BREAKER, PAUSE_QUEUE, REDRIVE_JOB
from ...operations.actions.limits import CHANGE_LIMIT
from ...operations.actions.moves import MOVE_JOB
from ...operations.actions.purges import PURGE_JOB
from ...operations.actions.rescheduling import RESCHEDULE_JOB
from ...operations.actions.steps import MESSAGE_JOB
from ...operations.actions.tenant_caps import ADD_TENANT, CHANGE_TENANT
from ...operations.actions.workers import MANAGE_WORKER
from ...schema.gate_names import BREAKER, split_gate
from ...states import EVENT_JOBS, EXPIRED_FINGERPRINT, JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.links import admin_url, is_on_site, optional_url
from ..common.shards import with_shard
from ..job_names.actions import PAUSE_JOB
from ..jobs.lists import WorkflowState

#: Jobs count as still dying for this long after the latest death.
_DYING_FOR: Final = timedelta(minutes=5)

#: The model that a user must be allowed to view to see a problem. For other subjects, it is the
#: model of their page in ``_SUBJECT_PAGES``, if they have one.
_VIEW_PERMISSION_MODELS: Final[Mapping[Subject, str]] = {
    Subject.PAUSED_QUEUE: "activejob",
    Subject.QUEUE: "activejob",
    Subject.CAPPED_QUEUE: "activejob",
    Subject.UNSERVED_QUEUE: "activejob",
    Subject.DRAINS: "activejob",
    Subject.LIMIT: "activejob",
    Subject.TENANT_MOVE: "databasestate",
}


class _SubjectPage(NamedTuple):
    """An admin page that shows a problem's subject, and the label of the link to it."""

    label: Any
    model: str
    page: str


class _RemedyPage(NamedTuple):
    """The confirmation page of a remedy, with the label and the permissions of its button."""

    label: Any
    permissions: tuple[str, ...]
    model: str
    page: str


_SUBJECT_PAGES: Final[Mapping[Subject, _SubjectPage]] = {
    Subject.PAUSED_QUEUE: _SubjectPage(gettext_lazy("View queue"), "queueconfig", "change"),
    Subject.QUEUE: _SubjectPage(gettext_lazy("View queue"), "queueconfig", "change"),
    Subject.CAPPED_QUEUE: _SubjectPage(gettext_lazy("View queue"), "queueconfig", "change"),
    Subject.JOB: _SubjectPage(gettext_lazy("View jobs"), "activejob", "changelist"),
    Subject.REFUSED_JOBS: _SubjectPage(gettext_lazy("View jobs"), "activejob", "changelist"),
    Subject.DEAD_JOBS: _SubjectPage(gettext_lazy("View jobs"), "completedjob", "changelist"),
    Subject.OPEN_BREAKER: _SubjectPage(gettext_lazy("View breakers"), "breaker", "changelist"),
    Subject.BREAKER: _SubjectPage(gettext_lazy("View breakers"), "breaker", "changelist"),
    Subject.WORKER: _SubjectPage(gettext_lazy("View workers"), "jobworker", "changelist"),
    Subject.DRAINS: _SubjectPage(gettext_lazy("View workers"), "jobworker", "changelist"),
    Subject.PENDING_JOBS: _SubjectPage(gettext_lazy("View jobs"), "activejob", "changelist"),
    Subject.SCHEDULE: _SubjectPage(gettext_lazy("View schedules"), "cronschedule", "changelist"),
    Subject.DATABASE: _SubjectPage(gettext_lazy("How to fix it"), "databasestate", "changelist"),
    Subject.UNSERVED_QUEUE: _SubjectPage(gettext_lazy("View queue"), "queueconfig", "change"),
    Subject.RUNNING_JOB: _SubjectPage(gettext_lazy("View job"), "activejob", "change"),
    Subject.BLOCKING_JOB: _SubjectPage(gettext_lazy("View job"), "activejob", "change"),
    Subject.FAILING_JOBS: _SubjectPage(gettext_lazy("View jobs"), "activejob", "changelist"),
    Subject.PAUSED_JOB: _SubjectPage(gettext_lazy("View jobs"), "activejob", "changelist"),
    Subject.LIMIT: _SubjectPage(gettext_lazy("View limit"), "limit", "change"),
    Subject.EXPIRED_JOBS: _SubjectPage(gettext_lazy("View jobs"), "completedjob", "changelist"),
    Subject.CANCELLED_JOB: _SubjectPage(gettext_lazy("View job"), "completedjob", "change"),
    Subject.DEAD_JOB: _SubjectPage(gettext_lazy("View job"), "completedjob", "change"),
    Subject.AWAITED_MESSAGE: _SubjectPage(gettext_lazy("View job"), "activejob", "change"),
}

_REMEDY_PAGES: Final[Mapping[Action, _RemedyPage]] = {
    Action.CANCEL_JOB: _RemedyPage(
        gettext_lazy("Cancel job…"), (CANCEL_JOB,), "activejob", "act-cancel"
    ),
    Action.CAP_TENANT: _RemedyPage(
        gettext_lazy("Cap this tenant…"),
        (ADD_TENANT, CHANGE_TENANT),
        "tenantconfig",
        "cap",
    ),
    Action.CHANGE_CAP: _RemedyPage(
        gettext_lazy("Change cap…"), (CHANGE_TENANT,), "tenantconfig", "cap"
    ),
    Action.FORCE_STOP: _RemedyPage(
        gettext_lazy("Force stop…"), (CANCEL_JOB,), "activejob", "act-force-stop"
    ),
    Action.MOVE_JOBS: _RemedyPage(gettext_lazy("Move jobs…"), (MOVE_JOB,), "activejob", "move"),
    Action.REDRIVE_FROM_STEP: _RemedyPage(
        gettext_lazy("Retry from a step…"),
        (REDRIVE_JOB,),
        "completedjob",
        "act-redrive-from",
    ),
    Action.REDRIVE_JOB: _RemedyPage(
        gettext_lazy("Retry…"), (REDRIVE_JOB,), "completedjob", "act-redrive"
    ),
    Action.RESUME_JOBS: _RemedyPage(
        gettext_lazy("Resume…"), (PAUSE_QUEUE,), "activejob", "resume-job"
    ),
    Action.RESUME_LIMIT: _RemedyPage(gettext_lazy("Resume…"), (CHANGE_LIMIT,), "limit", "resume"),
    Action.RESUME_QUEUE: _RemedyPage(
        gettext_lazy("Resume %(queue)s…"), (PAUSE_QUEUE,), "queueconfig", "resume"
    ),
    Action.RESUME_TENANT: _RemedyPage(
        gettext_lazy("Resume…"), (CHANGE_TENANT,), "tenantconfig", "resume"
    ),
    Action.RETRY_JOBS: _RemedyPage(
        gettext_lazy("Retry now…"), (RESCHEDULE_JOB,), "activejob", "reschedule"
    ),
}


@dataclass(frozen=True, slots=True)
class Fix:
    """A button that fixes a problem, or links to the page where it can be fixed.

    Attributes:
        label: The button's text. It ends in "…" if a confirmation follows.
        url: The URL that the button opens or posts to.
        action: An admin action of the list at ``url`` to run immediately. Empty for a link.
        key: The primary key of the row to run ``action`` on.
        about: The URL of the page that shows the problem's subject.
        pause: The URL of a further button, which pauses the problem's jobs. page.py sets it.
        retry: The URL of a button that retries the jobs that have the error but aren't dead yet.
        about_label: The text of a button that opens ``about``.
        is_alternative: Whether this button applies a later remedy, because the first has none.
        others: The buttons of further remedies.
    """

    label: str
    url: str
    action: str = ""
    key: str = ""
    about: str = ""
    pause: str = ""
    retry: str = ""
    about_label: str = ""
    is_alternative: bool = False
    others: tuple[Fix, ...] = ()

    @property
    def alternatives(self) -> list[Fix]:
        """The buttons that are folded away with the other remedies."""
        buttons = [self, *self.others] if self.is_alternative else list(self.others)
        if self.retry:
            buttons.append(Fix(_("Retry now…"), self.retry))
        if self.pause:
            buttons.append(Fix(_("Pause jobs") + "…", self.pause))
        return buttons

    def on_shard(self, alias: str) -> Fix:
        """Return the same buttons for the pages of a shard."""
        return replace(
            self,
            url=with_shard(self.url, alias),
            about=self.about and with_shard(self.about, alias),
            pause=self.pause and with_shard(self.pause, alias),
            retry=self.retry and with_shard(self.retry, alias),
            others=tuple(other.on_shard(alias) for other in self.others),
        )


def is_visible(problem: Problem, request: HttpRequest) -> bool:
    """Return whether the user may see a problem."""
    page = _SUBJECT_PAGES.get(problem.subject)
    model = _VIEW_PERMISSION_MODELS.get(problem.subject, page.model if page else None)
    return model is None or has_permission(request.user, f"django_pgjobs.view_{model}")


def fix_for(problem: Problem, request: HttpRequest) -> Fix | None:
    """Return a problem's leading button, which carries the others. None if it has no page.

    The leading button is the first of these that the user may press:

    1. The main button: the usual one for the subject, or else that of the first remedy.
    2. An alternative: the button of a later remedy, or the one that deletes the jobs.
    3. The link to the problem's subject.
    """
    # A problem whose key starts with MORE stands for several, so it has no single page.
    link = None if problem.key.startswith(f"{MORE}:") else _subject_link(problem, request)
    if link is None:
        return None
    if problem.subject == Subject.AWAITED_MESSAGE and has_permission(request.user, MESSAGE_JOB):
        url = admin_url(request, "activejob", "act-send", problem.job_id, step=problem.name)
        return Fix(_("Send message…"), url, about=link.url)
    # A remedy that has no button, or one that the user may not press, leaves None in this list.
    buttons = [remedy_button(remedy, request) for remedy in problem.remedies]
    main = _redrive_button(problem, request)
    if main is None:
        main = _subject_button(problem.subject, problem.name, request)
    if main is None and buttons:
        main = buttons.pop(0)
    buttons.append(_delete_button(problem, request))
    available = [button for button in (main, *buttons) if button]
    leading, *others = available or [link]
    return replace(
        leading,
        about=link.url,
        about_label=link.label,
        is_alternative=main is None and leading is not link,
        others=tuple(others),
        retry=_url_to_retry(problem, request),
    )


def _url_to_retry(problem: Problem, request: HttpRequest) -> str:
    """Return the URL that retries the jobs that have the problem's error but aren't dead yet.

    Those jobs are reported as a second problem with the same ``key``, which is listed among this
    one's ``consequences``. Return "" if there are none, or the user may not reschedule jobs.
    """
    failing = next((caused for caused in problem.consequences if caused.key == problem.key), None)
    if not (problem.job_name and failing and has_permission(request.user, RESCHEDULE_JOB)):
        return ""
    status = JobStatus.RETRYABLE if _is_retried_by_steps(failing) else JobStatus.FAILED
    return admin_url(request, "activejob", "reschedule", status=status.value, job=problem.job_name)


def _is_retried_by_steps(problem: Problem) -> bool:
    """Return whether most of a problem's failing jobs are retried by their steps."""
    # A workflow that retries a step has the status RETRYABLE, which the remedy then selects.
    return any(
        remedy.arguments.get("status") == JobStatus.RETRYABLE for remedy in problem.remedies
    )


def job_name_to_pause(problem: Problem, request: HttpRequest) -> str:
    """Return the name of a problem's jobs if they are dying now and the user may pause them."""
    # ``last_age`` is the time since the latest of its jobs died.
    is_dying = problem.last_age is not None and problem.last_age < _DYING_FOR
    return problem.job_name if is_dying and PAUSE_JOB.is_allowed(request) else ""


def fix_for_job(job: ActiveJob | CompletedJob, request: HttpRequest) -> Fix | None:
    """Return the button that helps a job that is waiting for an open breaker or a paused queue."""
    if isinstance(job, ActiveJob) and job.status == JobStatus.BLOCKED:
        prefix, name = split_gate(job.held_by or "")
        if prefix == BREAKER and Breaker.objects.filter(pk=name, state="open").exists():
            return _subject_button(Subject.OPEN_BREAKER, name, request)
    paused = QueueConfig.objects.filter(pk=job.queue_name, paused=True)
    if job.status == JobStatus.PENDING and paused.exists():
        reason = Reason(Obstacle.PAUSED_QUEUE, {"queue": job.queue_name})
        return remedy_button(reason.remedy, request)
    return None


def _redrive_button(problem: Problem, request: HttpRequest) -> Fix | None:
    """Return the button that redrives a problem's jobs, if they are dead or expired."""
    is_dead_or_expired = problem.subject in {Subject.DEAD_JOBS, Subject.EXPIRED_JOBS}
    # ``is_final`` means that a redrive is certain to fail again.
    if problem.is_final or not is_dead_or_expired:
        return None
    if not (problem.name and has_permission(request.user, REDRIVE_JOB)):
        return None
    query = _filter_of_dead_or_expired(problem, request)
    return Fix(_("Retry…"), admin_url(request, "completedjob", "redrive", **query))


def _delete_button(problem: Problem, request: HttpRequest) -> Fix | None:
    """Return the button that deletes a problem's dead jobs, for those that can never succeed."""
    is_dead = problem.subject == Subject.DEAD_JOBS
    if not (is_dead and problem.name and has_permission(request.user, PURGE_JOB)):
        return None
    url = optional_url(
        request, "completedjob", "purge", **_filter_of_dead_or_expired(problem, request)
    )
    return Fix(_("Delete jobs") + "…", url) if url else None


def _filter_of_dead_or_expired(problem: Problem, request: HttpRequest) -> dict[str, str]:
    """Return the bulk action's filter for the dead or expired jobs that a problem counts."""
    since = (timezone.now() - DEAD_WITHIN).isoformat(timespec="minutes")
    query = {"status": "dead", "fingerprint": problem.name, "since": since}
    if problem.subject == Subject.EXPIRED_JOBS:
        query |= {"status": "cancelled", "fingerprint": EXPIRED_FINGERPRINT, "queue": problem.name}
    else:
        # Jobs with another name can have the same fingerprint.
        query |= {"job": problem.job_name, "error_classes": problem.error_classes}
    # The filter must match the jobs that the problem counts. Webhooks that failed because of a
    # customer's endpoint are counted only for a user who is limited to some tenants.
    if problem.job_name in EVENT_JOBS and tenant_scope(request.user) is None:
        query["fault"] = "site"
    return query


def _subject_button(subject: Subject, name: str, request: HttpRequest) -> Fix | None:
    """Return the button that recovers a worker's jobs or probes a breaker."""
    user = request.user
    match subject:
        case Subject.WORKER if has_permission(user, MANAGE_WORKER):
            return Fix(_("Recover jobs now…"), admin_url(request, "jobworker", "run", id=name))
        case Subject.OPEN_BREAKER if has_permission(user, MANAGE_BREAKER) and is_on_site(
            request, "breaker"
        ):
            url = admin_url(request, "breaker")
            return Fix(_("Probe now"), url, action="probe_breakers", key=name)
    return None


def remedy_button(remedy: Remedy, request: HttpRequest) -> Fix | None:
    """Return the button that applies a remedy, if it has one that the user may press."""
    if remedy.action is None:
        return None
    label, permissions, model, page = _REMEDY_PAGES[remedy.action]
    if not all(has_permission(request.user, permission) for permission in permissions):
        return None
    query = dict(remedy.arguments)
    # An ``id`` goes into the URL's path, and the other arguments into its query string.
    path_args = [query.pop("id")] if "id" in query else []
    url = optional_url(request, model, page, *path_args, **query)
    return Fix(str(label) % remedy.arguments, url) if url else None


def _subject_link(problem: Problem, request: HttpRequest) -> Fix | None:
    """Return the link to the page that shows a problem's subject, or None if there is none."""
    if problem.subject not in _SUBJECT_PAGES:
        return None
    label, model, page = _SUBJECT_PAGES[problem.subject]
    if model in {"jobworker", "limit"} and not has_permission(
        request.user, f"django_pgjobs.view_{model}"
    ):
        return None
    row_id = problem.job_id if model in {"activejob", "completedjob"} else problem.name
    path_args = [row_id] if page == "change" else []
    retrying = WorkflowState.STEP_RETRY if _is_retried_by_steps(problem) else JobStatus.FAILED
    query = {
        Subject.JOB: {"job": problem.name},
        Subject.REFUSED_JOBS: {"job": problem.name},
        Subject.FAILING_JOBS: {"status": retrying.value, "job": problem.name},
        Subject.PAUSED_JOB: {"status": "blocked", "job": problem.name},
        Subject.PENDING_JOBS: {"status": "pending", "queue": problem.name},
        Subject.DEAD_JOBS: {
            "status": "dead",
            "job": problem.job_name,
            "q": problem.name and f"fingerprint:{problem.name}",
            "since": "day",
        },
        Subject.EXPIRED_JOBS: {
            "status": "cancelled",
            "queue": problem.name,
            "q": f"fingerprint:{EXPIRED_FINGERPRINT}",
            "since": "day",
        },
    }.get(problem.subject, {})
    return Fix(str(label), admin_url(request, model, page, *path_args, **query))
