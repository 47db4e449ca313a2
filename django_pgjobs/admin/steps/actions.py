"""Send a message to a job, and redrive it from a step."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any, Final

from django import forms
from django.http import HttpRequest, HttpResponse, QueryDict

from ...arguments.typed_text import read_argument
from ...exceptions import OperationError
from ...handler.steps.values import name_problem
from ...models.jobs import BaseJob
from ...monitoring.jobs.repairs import describe_retry_from, find_repeated_failure
from ...monitoring.jobs.steps import steps_of
from ...operations.access.actors import User
from ...operations.actions import REDRIVE_JOB
from ...operations.actions.steps import MESSAGE_JOB, redrive_from_step, send_message
from ...parsing import ParseError
from ...states import JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import ExtraPagesAdmin, reason_field
from ..jobs.actions import JobAction, Result, redrive_result
from .states import STATES, steps_with_state


class MessageForm(forms.Form):
    """Asks for the name, the value and the key of a message."""

    step = forms.CharField(label=gettext_lazy("Name"), strip=False)
    value = forms.CharField(
        label=gettext_lazy("Value"),
        help_text=gettext_lazy("Text or JSON: yes is a string, true a boolean and 7 a number."),
        required=False,
        widget=forms.Textarea(attrs={"rows": 3, "cols": 60}),
    )
    key = forms.CharField(label=gettext_lazy("Key"), required=False, empty_value=None)
    reason = reason_field(required=False)

    def clean_value(self) -> Any:
        """Parse the value like an argument without a type. An empty one is None."""
        text = self.cleaned_data["value"]
        try:
            return read_argument(send_message, "value", text) if text else None
        except ParseError as error:
            raise forms.ValidationError(error.translated) from None


class StepForm(forms.Form):
    """Shows the step that the user has chosen."""

    step = forms.CharField(
        label=gettext_lazy("Step"), strip=False, widget=forms.TextInput(attrs={"readonly": True})
    )
    reason = reason_field(required=False)


@dataclass(frozen=True, kw_only=True)
class StepAction(JobAction):
    """An action whose form starts with the step that ``?step=`` names."""

    step: str = ""
    is_step_action = True

    def confirm(self, page: ExtraPagesAdmin, request: HttpRequest, job: BaseJob) -> HttpResponse:
        # The actions are shared by all requests, so the step is set on a copy.
        action = replace(self, step=request.GET.get("step", ""))
        return JobAction.confirm(action, page, request, job)

    def make_form(self, job: BaseJob, data: QueryDict | None) -> forms.Form:
        return self.form(data, initial={"step": self.step})


@dataclass(frozen=True, kw_only=True)
class RedriveFromStep(StepAction):
    """Lets the user choose a step, and then says what a redrive from it will do."""

    def confirm(self, page: ExtraPagesAdmin, request: HttpRequest, job: BaseJob) -> HttpResponse:
        name = request.POST.get("step") or request.GET.get("step")
        if not name and request.method != "POST":
            return self._offer_steps(page, request, job)
        step = None if name_problem(name) else steps_of(job).filter(name=name).first()
        details = describe_retry_from(job, step) if step else []
        effect, plain_retry = self.paragraphs
        paragraphs = [effect, *details]
        # Don't suggest a plain retry if it would only raise a step's recorded failure again.
        if not find_repeated_failure(job):
            paragraphs.append(plain_retry)
        action = replace(self, paragraphs=tuple(paragraphs))
        return StepAction.confirm(action, page, request, job)

    def _offer_steps(
        self, page: ExtraPagesAdmin, request: HttpRequest, job: BaseJob
    ) -> HttpResponse:
        advice = _(
            "Choose the first step that was undone, by a later step or by an on_failure job. If "
            "none was, choose the failed step. The next page says what will run again."
        )
        label = _("Retry from a step")
        steps = steps_with_state(job).values_list("name", "state")
        context = self.describe(page, request, job) | {
            "title": _("%(action)s: %(job)s") % {"action": label, "job": job},
            "crumb": label,
            "paragraphs": [*self.warnings(job), self.refusal(job) or advice],
            "steps": [(name, *STATES[state]) for name, state in steps],
        }
        return page.render(request, "pgjobs/choose_step.html", **context)


def _send(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    is_sent = send_message(
        user, job.pk, data["step"], data["value"], key=data["key"], reason=data["reason"]
    )
    if not is_sent:
        raise OperationError(
            _(
                "The message was not sent. The job has finished, already has a message with this "
                "name, or its wait has timed out."
            )
        )
    return Result(_("The message was sent."), job.pk)


def _redrive(user: User, job: BaseJob, data: dict[str, Any]) -> Result:
    return redrive_result(
        job, redrive_from_step(user, job.pk, data["step"], reason=data["reason"])
    )


SEND: Final[StepAction] = StepAction(
    label=gettext_lazy("Send message"),
    permission=MESSAGE_JOB,
    statuses=frozenset(JobStatus) - {JobStatus.COMPLETED, JobStatus.CANCELLED},
    run=_send,
    form=MessageForm,
    paragraphs=(
        gettext_lazy(
            "A job accepts only one message with each name, so you can't change it afterward."
        ),
    ),
)

REDRIVE_FROM: Final[StepAction] = RedriveFromStep(
    label=gettext_lazy("Retry from this step"),
    permission=REDRIVE_JOB,
    statuses=frozenset({JobStatus.DEAD, JobStatus.CANCELLED}),
    run=_redrive,
    form=StepForm,
    paragraphs=(
        gettext_lazy(
            "This step and all later ones run again, including atomic ones. What they have "
            "already done is not undone. Waits among them start over."
        ),
        gettext_lazy("To continue after the last finished step instead, use Retry."),
    ),
    is_dangerous=True,
)
