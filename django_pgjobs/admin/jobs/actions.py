"""Acts on one job: redrive, run now, cancel, reschedule, change its priority, clone it.

Each has an address below the page of the job. A ``GET`` asks, a ``POST`` acts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ...administration import operations
from ...administration.actors import may
from ...administration.cloning import CLONE_JOB, clone
from ...administration.priorities import prioritize
from ...administration.rescheduling import RESCHEDULE_JOB, reschedule
from ...definitions.definition import PRIORITIES
from ...exceptions import OperationError
from ...producer.enqueued import get_job
from ...states import FINAL, JobStatus
from ..common.base import may_see_payloads
from ..common.links import address_of
from .clone_form import CloneForm
from .tables import find_visible_job, visible_jobs

_UNFINISHED: Final = frozenset(JobStatus) - FINAL
_WAITING: Final = _UNFINISHED - {JobStatus.RUNNING}


class JobForm(forms.Form):
    """A form about one job. Without fields, it only asks whether to act."""

    def __init__(self, job: Any, data: Any = None) -> None:
        super().__init__(data)


class ReasonForm(JobForm):
    """Form of a cancellation: its reason."""

    reason = forms.CharField(
        label=gettext_lazy("Reason"),
        required=False,
        max_length=1_000,
        help_text=gettext_lazy("Kept with the job and in the log."),
    )


class TimeForm(JobForm):
    """Form of a rescheduling: the new time."""

    at = forms.DateTimeField(
        label=gettext_lazy("Earliest start"),
        widget=forms.DateTimeInput(attrs={"type": "datetime-local"}),
    )


class PriorityForm(JobForm):
    """Form of another priority."""

    priority = forms.IntegerField(
        label=gettext_lazy("Priority"),
        min_value=PRIORITIES.start,
        max_value=PRIORITIES.stop - 1,
        help_text=gettext_lazy("Higher is claimed earlier, among the jobs of one tenant."),
    )

    def __init__(self, job: Any, data: Any = None) -> None:
        super().__init__(job, data)
        self.initial = {"priority": job.priority}


@dataclass(frozen=True, slots=True)
class Answer:
    """Result of an act on a job: what to tell the user, and where to lead him.

    Attributes:
        sentence: about it; empty if the job had moved on, and nothing was done.
        job_id: whose page to show.
    """

    sentence: str
    job_id: int


@dataclass(frozen=True, slots=True, kw_only=True)
class JobAct:
    """An act on one job.

    Attributes:
        name: in its address.
        label: of its button.
        permission: that it needs.
        statuses: of jobs that it can be done to.
        do: does it, given the user, the job and the fields of the form.
        form: asks for what it needs.
        is_asking: its button leads to the form.
        is_private: only for those who may see payloads.
        is_minor: its button is not among those beside the headline.
    """

    name: str
    label: Any
    permission: str
    statuses: frozenset[JobStatus]
    do: Callable[[Any, Any, dict[str, Any]], Answer]
    form: Callable[[Any, Any], forms.Form] = JobForm
    is_asking: bool = True
    is_private: bool = False
    is_minor: bool = False

    def is_allowed(self, request: HttpRequest) -> bool:
        """Return whether the user has the right to it."""
        is_shown = not self.is_private or may_see_payloads(request)
        return is_shown and may(request.user, self.permission)


def acts_on(job: Any, request: HttpRequest) -> Iterator[tuple[JobAct, str]]:
    """Yield the acts that the user may do to a job now, with their addresses."""
    for act in ACTS:
        if job.status in act.statuses and act.is_allowed(request):
            yield act, address_of(request, job._meta.model_name, f"act-{act.name}", job.pk)


def act_on_job(act: JobAct, page: Any, request: HttpRequest, object_id: int) -> HttpResponse:
    """Ask about an act, or do it for a POST request.

    Args:
        act: what to do.
        page: the admin of one of the tables.
        request: of the user.
        object_id: of the job, from the address.

    Raises:
        PermissionDenied: the user may not see jobs, or not act on them.
        Http404: there is no such job, or it belongs to others.
    """
    if not visible_jobs(page.admin_site, request) or not act.is_allowed(request):
        raise PermissionDenied
    job = find_visible_job(page.admin_site, request, object_id)
    if job is None:
        raise Http404
    form = act.form(job, request.POST if request.method == "POST" else None)
    if form.is_bound and form.is_valid():
        try:
            answer = act.do(request.user, job, form.cleaned_data)
        except OperationError as error:
            form.add_error(None, str(error))
        else:
            _report(page, request, job, answer)
            return HttpResponseRedirect(
                address_of(request, job._meta.model_name, "change", answer.job_id)
            )
    response: HttpResponse = page.render(
        request,
        "pgjobs/job_act.html",
        title=_("%(act)s: %(job)s") % {"act": act.label, "job": job},
        parents=[(str(job.pk), address_of(request, job._meta.model_name, "change", job.pk))],
        crumb=act.label,
        act=act,
        form=form,
    )
    return response


def _report(page: Any, request: HttpRequest, job: Any, answer: Answer) -> None:
    if answer.sentence:
        page.message_user(request, answer.sentence, messages.SUCCESS)
        page.log_change(request, job, answer.sentence)
        return
    now = find_visible_job(page.admin_site, request, job.pk)
    status = now.get_status_display() if now else _("gone")
    sentence = _("Nothing was changed: by now the job is %(status)s.") % {"status": status}
    page.message_user(request, sentence, messages.WARNING)


def _redrive(user: Any, job: Any, given: dict[str, Any]) -> Answer:
    done = operations.redrive(user, [job.pk])
    if done.conflicting:
        raise OperationError(_("An unfinished job holds its idempotency key."))
    if done.redriven and get_job(job.pk).status == JobStatus.CANCELLED:
        raise OperationError(_("It was cancelled again: redrive the jobs that it waits for."))
    return Answer(_("The job has been redriven.") if done.redriven else "", job.pk)


def _run_now(user: Any, job: Any, given: dict[str, Any]) -> Answer:
    done = reschedule(user, [job.pk])
    return Answer(_("The job may run now.") if done.rescheduled else "", job.pk)


def _reschedule(user: Any, job: Any, given: dict[str, Any]) -> Answer:
    done = reschedule(user, [job.pk], at=given["at"])
    if done.expiring:
        raise OperationError(_("The job would have expired by then."))
    return Answer(_("The job has another time.") if done.rescheduled else "", job.pk)


def _cancel(user: Any, job: Any, given: dict[str, Any]) -> Answer:
    done = operations.cancel(user, [job.pk], reason=given["reason"])
    if done.requested:
        return Answer(_("The worker has been asked to stop the job."), job.pk)
    return Answer(_("The job has been cancelled.") if done.cancelled else "", job.pk)


def _prioritize(user: Any, job: Any, given: dict[str, Any]) -> Answer:
    done = prioritize(user, [job.pk], given["priority"])
    return Answer(_("The job has another priority.") if done.changed else "", job.pk)


def _clone(user: Any, job: Any, given: dict[str, Any]) -> Answer:
    made = clone(user, job.pk, given["arguments"])
    if made.created:
        return Answer(_("This is the clone of job %(id)d.") % {"id": job.pk}, made.id)
    return Answer(_("This job was there already: there is one at a time of these."), made.id)


#: The first that applies is the most likely one.
ACTS: Final = (
    JobAct(
        name="redrive",
        label=gettext_lazy("Redrive"),
        permission=operations.REDRIVE_JOB,
        statuses=frozenset({JobStatus.DEAD, JobStatus.CANCELLED}),
        do=_redrive,
        is_asking=False,
    ),
    JobAct(
        name="run",
        label=gettext_lazy("Run now"),
        permission=RESCHEDULE_JOB,
        statuses=frozenset({JobStatus.SCHEDULED, JobStatus.FAILED, JobStatus.RETRYABLE}),
        do=_run_now,
        is_asking=False,
    ),
    JobAct(
        name="cancel",
        label=gettext_lazy("Cancel"),
        permission=operations.CANCEL_JOB,
        statuses=_UNFINISHED,
        do=_cancel,
        form=ReasonForm,
    ),
    JobAct(
        name="reschedule",
        label=gettext_lazy("Reschedule"),
        permission=RESCHEDULE_JOB,
        statuses=_WAITING,
        do=_reschedule,
        form=TimeForm,
        is_minor=True,
    ),
    JobAct(
        name="priority",
        label=gettext_lazy("Change priority"),
        permission=RESCHEDULE_JOB,
        statuses=_WAITING,
        do=_prioritize,
        form=PriorityForm,
        is_minor=True,
    ),
    JobAct(
        name="clone",
        label=gettext_lazy("Clone with other arguments"),
        permission=CLONE_JOB,
        statuses=frozenset(JobStatus),
        do=_clone,
        form=CloneForm,
        is_private=True,
        is_minor=True,
    ),
)
