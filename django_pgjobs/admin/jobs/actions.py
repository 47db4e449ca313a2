"""Actions on a single job. Each has a URL below the job's page.

The actions are the constants at the end of this module. Each is a ``JobAction``, which is also its
confirmation page. An action whose page or form needs something more has a small subclass.
The pages call a redrive "Retry".
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, ClassVar, Final, NamedTuple

from django import forms
from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict

from ...celery.messages import find_task_id
from ...definitions.definition import PRIORITIES
from ...exceptions import OperationError
from ...models import ActiveJob
from ...models.jobs import BaseJob
from ...monitoring.jobs.redrives import explain_refusal, warn_of_order
from ...monitoring.jobs.repairs import describe_retry, find_repeated_failure
from ...monitoring.jobs.restarts import warn_of_restart
from ...monitoring.jobs.steps import find_wait, steps_of
from ...operations import actions
from ...operations.access.actors import User, has_permission
from ...operations.access.tenants import tenant_scope
from ...operations.actions.cancellations import cancel_with_children
from ...operations.actions.cloning import CLONE_JOB, clone
from ...operations.actions.inspections import VIEW_PAYLOAD, start_inspection
from ...operations.actions.priorities import prioritize
from ...operations.actions.rescheduling import RESCHEDULE_JOB, replay_workflows, reschedule
from ...operations.dependents import describe_dependents
from ...operations.filters import ChosenJobs
from ...producer.handles.enqueued import get_job
from ...schema.mail_names import is_sent_email
from ...states import FINAL, JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import ExtraPagesAdmin, may_see_payloads, reason_field
from ..common.edits import ChangeFormMixin
from ..common.fields import IntegerField
from ..common.links import admin_url
from ..confirmations.base import Confirmation
from ..confirmations.bulk_forms import skip_hooks_field
from .clone_form import CloneForm
from .model_admins import JOB_ACTIONS
from .relatives import find_clones
from .tables import find_visible_job, visible_jobs

_UNFINISHED: Final = frozenset(JobStatus) - FINAL
_WAITING: Final = _UNFINISHED - {JobStatus.RUNNING}

#: How long a worker keeps the stack and log up to date after the button was pressed.
_INSPECT_FOR: Final = timedelta(minutes=5)


class TimeForm(forms.Form):
    """Asks for a job's new start time."""

    at = forms.DateTimeField(
        label=gettext_lazy("Earliest start"),
        widget=forms.DateTimeInput(attrs={"type": "datetime-local"}),
    )
    reason = reason_field(required=False)


class PriorityForm(ChangeFormMixin, forms.Form):
    """Asks for a job's new priority."""

    priority = IntegerField(
        label=gettext_lazy("Priority"),
        min_value=PRIORITIES.start,
        max_value=PRIORITIES.stop - 1,
        help_text=gettext_lazy("Jobs with a higher priority run first."),
    )
    reason = reason_field(required=False)


class Result(NamedTuple):
    """An action's success message, and the job to show next.

    The message is empty if nothing was done, because the job's status had changed meanwhile.
    """

    message: str
    job_id: int


class Explanation(NamedTuple):
    """What a confirmation page says about an action on one job.

    Attributes:
        alternative: the label and URL of another action, which the user may want instead.
        is_futile: whether a retry would only raise a step's recorded failure again.
    """

    paragraphs: list[object]
    alternative: dict[str, Any] | None = None
    is_futile: bool = False


@dataclass(frozen=True, kw_only=True)
class JobAction(Confirmation[BaseJob]):
    """An action on one job, with its confirmation page.

    Attributes:
        statuses: the job's page offers the action in these statuses.
        run: performs it, given the user, the job and the form's cleaned data.
        paragraphs: shown above the form.
        is_asking: whether its button opens the confirmation page instead of posting.
        needs_payloads: whether it also requires the permission to view payloads.
        is_main: whether its button stands out, although it opens the confirmation page.
        is_minor: whether it is left out of the buttons next to the headline.
        is_step_action: whether it applies to one step, and so has its button next to that step.
    """

    statuses: frozenset[JobStatus]
    run: Callable[[User, BaseJob, dict[str, Any]], Result]
    paragraphs: tuple[object, ...] = ()
    is_asking: bool = True
    needs_payloads: bool = False
    is_main: bool = False
    is_minor: bool = False
    is_step_action: ClassVar[bool] = False

    @property
    def name(self) -> str:
        """The last part of its URL."""
        # Compare labels, because this may be a copy that ``replace()`` has made.
        return next(name for name, find in JOB_ACTIONS.items() if find().label is self.label)

    @property
    def is_redrive(self) -> bool:
        """Whether it is a redrive, either plain or from a step."""
        return self.permission == actions.REDRIVE_JOB

    def exists_for(self, job: BaseJob) -> bool:
        """Return whether this kind of job has the action at all, whatever its status."""
        return True

    def refusal(self, job: BaseJob) -> str:
        """Say why a job can't be retried although its status fits, or return "" if it can."""
        return explain_refusal(job) if self.is_redrive else ""

    def warnings(self, job: BaseJob) -> list[str]:
        """Return what the confirmation page says before anything else."""
        return warn_of_restart(job) if self.is_redrive else []

    def explain(self, page: ExtraPagesAdmin, request: HttpRequest, job: BaseJob) -> Explanation:
        """Say what the action will do to this job."""
        return Explanation(list(self.paragraphs))

    def may_view(self, page: ExtraPagesAdmin, request: HttpRequest) -> bool:
        """Return whether the user may view either job table: jobs move between them."""
        return bool(visible_jobs(page.admin_site, request))

    def is_allowed(self, request: HttpRequest) -> bool:
        if self.needs_payloads and not may_see_payloads(request):
            return False
        return super().is_allowed(request)

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest, object_id: int) -> HttpResponse:
        job = find_visible_job(page.admin_site, request, object_id)
        if job is None:
            return page.redirect_from_missing(request, str(object_id))
        if not self.exists_for(job):
            raise Http404
        return self.confirm(page, request, job)

    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, job: BaseJob
    ) -> dict[str, Any]:
        back = admin_url(request, job._meta.model_name, "change", job.pk)
        explanation = self.explain(page, request, job)
        paragraphs = explanation.paragraphs
        if refusal := self.refusal(job):
            paragraphs = [refusal]
        return {
            "is_futile": explanation.is_futile,
            "title": _("%(action)s: %(job)s") % {"action": self.label, "job": job},
            "paragraphs": [*self.warnings(job), *paragraphs],
            "alternative": explanation.alternative,
            "button": self.label,
            "back": back,
            "parents": [(str(job.pk), back)],
            "crumb": self.label,
        }

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, job: BaseJob, form: forms.Form
    ) -> HttpResponse | None:
        try:
            message, job_id = self.run(request.user, job, form.cleaned_data)
        except OperationError as error:
            form.add_error(None, str(error))
            return None
        if message:
            page.message_user(request, message, messages.SUCCESS)
            page.log_change(request, job, message)
        else:
            current = find_visible_job(page.admin_site, request, job.pk)
            status = current.get_status_display() if current else _("deleted")
            text = _("Nothing was changed because the job is now %(status)s.") % {"status": status}
            page.message_user(request, text, messages.WARNING)
        return HttpResponseRedirect(admin_url(request, job._meta.model_name, "change", job_id))


class _RedriveAction(JobAction):
    """Says what the retry will repeat. If that is futile, suggests a retry from a step."""

    def explain(self, page: ExtraPagesAdmin, request: HttpRequest, job: BaseJob) -> Explanation:
        paragraphs = list(self.paragraphs)
        order_warning = warn_of_order(is_grouped=job.group_key is not None)
        paragraphs += filter(None, [*describe_retry(job), order_warning])
        if clones := find_clones(job, tenant_scope(request.user)):
            numbers = ", ".join(f"#{clone}" for clone in clones)
            paragraphs.append(_("It was cloned as:") + f" {numbers}.")
        if find_repeated_failure(job) is None:
            return Explanation(paragraphs)
        url = admin_url(request, job._meta.model_name, "act-redrive-from", job.pk)
        alternative = {"label": _("Retry from a step"), "url": url}
        return Explanation(paragraphs, alternative, is_futile=True)


class _RunNowAction(JobAction):
    """Says what running now means for a workflow that is suspended at a wait."""

    def explain(self, page: ExtraPagesAdmin, request: HttpRequest, job: BaseJob) -> Explanation:
        paragraphs = list(self.paragraphs)
        if find_wait(job):
            paragraphs.append(
                _(
                    "The handler is replayed, without running its finished steps again. If its "
                    "code still has this wait, it goes on waiting until the same deadline. If a "
                    "deploy has removed the wait, it continues with the steps after it."
                )
            )
        return Explanation(paragraphs)


class _StopAction(JobAction):
    """Says what happens to the job's dependents, and suggests running a running job again."""

    def explain(self, page: ExtraPagesAdmin, request: HttpRequest, job: BaseJob) -> Explanation:
        if not isinstance(job, ActiveJob):
            return super().explain(page, request, job)
        visible = visible_jobs(page.admin_site, request)[ActiveJob]
        dependents = describe_dependents("cancel", ChosenJobs((job.pk,)), visible)
        effect, *details = self.paragraphs
        paragraphs = [effect, *dependents, *details, *_describe_celery_cancellation(job)]
        if job.status == JobStatus.RUNNING and RUN_AGAIN.is_allowed(request):
            url = admin_url(request, "activejob", "act-run-again", job.pk)
            return Explanation(paragraphs, alternative={"label": RUN_AGAIN.label, "url": url})
        return Explanation(paragraphs)


class _CancelAction(_StopAction):
    """Also offers to skip failure hooks, and to cancel the children of a workflow."""

    def make_form(self, job: BaseJob, data: QueryDict | None) -> forms.Form:
        form = self.form(data)
        form.fields["skip_hooks"] = skip_hooks_field()
        if steps_of(job).exists():
            label = _("Also cancel the jobs that it has enqueued")
            form.fields["children"] = forms.BooleanField(label=label, required=False)
        return form


class _RunAgainAction(JobAction):
    """Needs the permission to redrive as well as the permission to cancel."""

    def is_allowed(self, request: HttpRequest) -> bool:
        return has_permission(request.user, actions.REDRIVE_JOB) and super().is_allowed(request)


class _PriorityAction(JobAction):
    """Starts its form with the job's current priority."""

    def make_form(self, job: BaseJob, data: QueryDict | None) -> forms.Form:
        form = self.form(data, initial={"priority": job.priority})
        if job.tenant_id:
            text = _("Within a tenant, jobs with a higher priority run first.")
            form.fields["priority"].help_text = text
        return form


class _CloneAction(JobAction):
    """Builds its form from the job's arguments."""

    def exists_for(self, job: BaseJob) -> bool:
        # A Celery task, which has a task id, can't be cloned. Nor can an email without content.
        return not (find_task_id(job.meta) or is_sent_email(job.job_name, job.payload))

    def make_form(self, job: BaseJob, data: QueryDict | None) -> forms.Form:
        return CloneForm(job, data)


def _describe_celery_cancellation(job: ActiveJob) -> list[str]:
    """Say what cancelling a Celery task does to the tasks after it. Empty for any other job."""
    if not find_task_id(job.meta):
        return []
    paragraphs = [_("In a chain or chord, the tasks after this one will not run.")]
    if job.status == JobStatus.RUNNING:
        paragraphs.append(_("But if it returns before it is stopped, they will."))
    return paragraphs


def actions_for_job(
    job: BaseJob,
    request: HttpRequest,
    *,
    is_suspended: bool = False,
    has_steps: bool = False,
    repeats_failure: bool = False,
    is_restarted: bool = False,
) -> Iterator[tuple[JobAction, str]]:
    """Yield the actions that the user may take on a job now, with their URLs.

    Args:
        job: The job.
        request: Identifies the user and the admin site.
        is_suspended: The job is a workflow that is suspended at a wait.
        has_steps: The job has reached a step.
        repeats_failure: A plain retry would only raise a step's recorded failure again.
        is_restarted: The job's unique key was enqueued again while it was being cancelled.
    """
    for action in (find() for find in JOB_ACTIONS.values()):
        # The actions on steps have their buttons next to the steps.
        if action.is_step_action or not action.exists_for(job):
            continue
        # A wait keeps its deadline, so the job would only be suspended again.
        if is_suspended and action is RESCHEDULE:
            continue
        is_possible = job.status in action.statuses and action.is_allowed(request)
        if not is_possible or action.refusal(job):
            continue
        url = admin_url(request, job._meta.model_name, f"act-{action.name}", job.pk)
        # A retry and "Run now" usually post at once. In these cases they ask for confirmation.
        if action is REDRIVE and is_restarted:
            # A retry may duplicate the newer job's work.
            yield replace(action, is_asking=True), url
        elif action is REDRIVE and has_steps:
            yield replace(action, is_asking=True, is_main=not repeats_failure), url
        elif action is RUN and is_suspended:
            yield replace(action, is_asking=True), url
        else:
            yield action, url


def _redrive(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    return redrive_result(job, actions.redrive(user, [job.pk], **data))


def redrive_result(job: BaseJob, result: actions.Redrive) -> Result:
    """Return the result of a job's redrive, or raise OperationError."""
    if job.pk not in result.redriven and (reason := explain_refusal(job)):
        raise OperationError(reason)
    if job.pk in result.conflicting:
        raise OperationError(_("An unfinished job has the same idempotency key."))
    if result.redriven and get_job(job.pk).status == JobStatus.CANCELLED:
        raise OperationError(_("The job was cancelled again. Retry the jobs it depends on."))
    return Result(_("The job was retried.") if result.redriven else "", job.pk)


def _run_now(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    if replay_workflows(user, [job.pk], **data).rescheduled:
        return Result(_("The workflow is now due to be replayed."), job.pk)
    return _reschedule(user, job, data)


def _reschedule(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    result = reschedule(user, [job.pk], **data)
    if result.expiring:
        raise OperationError(_("The job expires before that time."))
    text = _("The job was rescheduled.") if "at" in data else _("The job is now due to run.")
    return Result(text if result.rescheduled else "", job.pk)


def _cancel(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    cancel = cancel_with_children if data.get("children") else actions.cancel
    result = cancel(user, [job.pk], reason=data["reason"], skip_hooks=data["skip_hooks"])
    if job.pk in result.requested:
        return Result(_("The worker has been asked to stop the job."), job.pk)
    return Result(_("The job was cancelled.") if result.cancelled else "", job.pk)


def _inspect(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    is_asked = start_inspection(user, job.pk, duration=_INSPECT_FOR) is not None
    text = _("The worker has been asked to report the job's stack and log for five minutes.")
    return Result(text if is_asked else "", job.pk)


def _force_stop(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    is_stopped = actions.force_stop(user, job.pk, reason=data["reason"])
    text = _(
        "The job was force stopped. If its handler runs in a thread, it may still be running."
    )
    return Result(text if is_stopped else "", job.pk)


def _run_again(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    is_stopped = actions.force_stop(user, job.pk, run_again=True, **data)
    return Result(_("The job was stopped and will run again.") if is_stopped else "", job.pk)


def _prioritize(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    result = prioritize(user, [job.pk], **data)
    return Result(_("The job's priority was changed.") if result.changed else "", job.pk)


def _clone(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    enqueued = clone(user, job.pk, data["arguments"])
    if enqueued.created:
        return Result(_("This is a clone of job #%(id)d.") % {"id": job.pk}, enqueued.id)
    return Result(_("No clone was created because it would duplicate this job."), enqueued.id)


REDRIVE: Final[JobAction] = _RedriveAction(
    label=gettext_lazy("Retry"),
    permission=actions.REDRIVE_JOB,
    statuses=frozenset({JobStatus.DEAD, JobStatus.CANCELLED}),
    run=_redrive,
    is_asking=False,
)
RUN: Final[JobAction] = _RunNowAction(
    label=gettext_lazy("Run now"),
    permission=RESCHEDULE_JOB,
    statuses=frozenset({JobStatus.SCHEDULED, JobStatus.FAILED, JobStatus.RETRYABLE}),
    run=_run_now,
    is_asking=False,
)
INSPECT: Final[JobAction] = JobAction(
    label=gettext_lazy("Show stack and log"),
    permission=VIEW_PAYLOAD,
    statuses=frozenset({JobStatus.RUNNING}),
    run=_inspect,
    form=forms.Form,
    is_asking=False,
)
CANCEL: Final[JobAction] = _CancelAction(
    label=gettext_lazy("Cancel job"),
    permission=actions.CANCEL_JOB,
    statuses=_UNFINISHED,
    run=_cancel,
    paragraphs=(
        gettext_lazy("A waiting job is cancelled at once, and a running one is asked to stop."),
        gettext_lazy("If you give a reason, it is also saved with the job."),
    ),
    is_dangerous=True,
)
FORCE_STOP: Final[JobAction] = _StopAction(
    label=gettext_lazy("Force stop"),
    permission=actions.CANCEL_JOB,
    statuses=frozenset({JobStatus.RUNNING}),
    run=_force_stop,
    paragraphs=(
        gettext_lazy(
            "The job is cancelled at once, without waiting for its handler. This frees its "
            "limits and its group, and rolls back its open transaction. You can retry it "
            "later."
        ),
        gettext_lazy(
            "Its worker kills the handler's process, cancels its coroutine, or abandons its "
            "thread. A thread can't be killed, so an abandoned one may keep running until "
            "its worker is restarted, even while the next job of its group or limit runs."
        ),
    ),
    is_dangerous=True,
)
RUN_AGAIN: Final[JobAction] = _RunAgainAction(
    label=gettext_lazy("Stop and run again"),
    permission=actions.CANCEL_JOB,
    statuses=frozenset({JobStatus.RUNNING}),
    run=_run_again,
    paragraphs=(
        gettext_lazy(
            "The job is stopped at once and runs again, and its dependents keep waiting for it. "
            "Its open transaction is rolled back, but any other work may be done twice."
        ),
        FORCE_STOP.paragraphs[-1],
    ),
    is_dangerous=True,
    is_minor=True,
)
RESCHEDULE: Final[JobAction] = JobAction(
    label=gettext_lazy("Reschedule"),
    permission=RESCHEDULE_JOB,
    statuses=_WAITING,
    run=_reschedule,
    form=TimeForm,
    is_minor=True,
)
PRIORITY: Final[JobAction] = _PriorityAction(
    label=gettext_lazy("Change priority"),
    permission=RESCHEDULE_JOB,
    statuses=_WAITING,
    run=_prioritize,
    form=PriorityForm,
    is_minor=True,
)
CLONE: Final[JobAction] = _CloneAction(
    label=gettext_lazy("Clone with different arguments"),
    permission=CLONE_JOB,
    statuses=frozenset(JobStatus),
    run=_clone,
    form=CloneForm,
    needs_payloads=True,
    is_minor=True,
)
