"""Confirmation pages for the job name in ``?job=``: pause it, resume it, or enqueue a job."""

from __future__ import annotations

from typing import Any, Final

from django import forms
from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect

from ...conf import get_settings
from ...definitions.definition import MAX_NAME_BYTES, is_text
from ...definitions.registry import registry
from ...exceptions import OperationError
from ...models.job_names import JobPause
from ...operations import actions
from ...operations.access.tenants import tenant_scope
from ...operations.actions.enqueueing import ENQUEUE_JOB, enqueue_job
from ...operations.actions.queues import change_job_pause
from ...operations.enqueue_notes import describe_input, warn_of_options, warn_of_start
from ...parsing.tenants import mark_key_unknown, with_entered_key
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import ExtraPagesAdmin, reason_field
from ..common.fields import FutureTimeField, PauseEndField, TenantField
from ..common.links import admin_url
from ..confirmations.base import Confirmation, ReasonForm, SettingConfirmation, describe_pause
from ..jobs.clone_form import ArgumentsForm


class PauseJobForm(forms.Form):
    """Asks when a pause ends, and for a required reason."""

    until = PauseEndField()
    reason = reason_field(required=True)


class EnqueueForm(forms.Form):
    """Asks for the options of a new job."""

    tenant = TenantField(label=gettext_lazy("Tenant"), required=False)
    queue = forms.CharField(label=gettext_lazy("Queue"), required=False)
    at = FutureTimeField(
        label=gettext_lazy("Earliest start"),
        required=False,
        help_text=gettext_lazy("Such as 2h or 2027-01-31 09:00. Leave empty to run it now."),
    )
    reason = reason_field(required=False)


class _PauseConfirmation(SettingConfirmation[str]):
    """Confirms a change of a job name's pause, on all shards."""

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        name = request.GET.get("job", "")
        if not is_text(name, MAX_NAME_BYTES):
            raise Http404
        return self.confirm(page, request, name)

    def back(self, request: HttpRequest, name: str) -> str:
        return admin_url(request, "activejob", "name", job=name)


class _Pause(_PauseConfirmation):
    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, name: str) -> dict[str, Any]:
        effect = _(
            "No job with this name will start, in any queue, including jobs that are enqueued "
            "later. Running jobs and jobs with other names continue."
        )
        title = _("Pause %(job)s?") % {"job": name}
        pause = describe_pause(JobPause.objects.filter(pk=name).first())
        change = admin_url(request, "activejob", "change-pause-job", job=name)
        return _context(request, name, title=title, button=_("Pause jobs")) | {
            "paragraphs": [pause or effect],
            "alternative": pause and {"label": _("Change end"), "url": change},
        }

    def run(self, request: HttpRequest, name: str, data: dict[str, Any]) -> tuple[bool, str]:
        if actions.pause_job(request.user, name, **data):
            return True, _("Job %(job)s is paused.") % {"job": name}
        return False, describe_pause(JobPause.objects.filter(pk=name).first(), is_refused=True)


class _ChangePause(_PauseConfirmation):
    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, name: str) -> dict[str, Any]:
        title = _("Change the pause of %(job)s?") % {"job": name}
        paragraphs = [describe_pause(JobPause.objects.filter(pk=name).first())]
        return _context(request, name, title=title, button=_("Save"), paragraphs=paragraphs)

    def run(self, request: HttpRequest, name: str, data: dict[str, Any]) -> tuple[bool, str]:
        if change_job_pause(request.user, name, **data):
            return True, _("Saved.")
        return False, _("Job %(job)s is not paused.") % {"job": name}


class _Resume(_PauseConfirmation):
    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, name: str) -> dict[str, Any]:
        effect = _("The waiting jobs will start as fast as the workers can take them.")
        title = _("Resume %(job)s?") % {"job": name}
        return _context(request, name, title=title, button=_("Resume jobs"), paragraphs=[effect])

    def run(self, request: HttpRequest, name: str, data: dict[str, Any]) -> tuple[bool, str]:
        if actions.resume_job(request.user, name, **data):
            return True, _("Job %(job)s was resumed.") % {"job": name}
        return False, _("Job %(job)s is not paused.") % {"job": name}


class _Enqueue(Confirmation[ArgumentsForm]):
    """Asks for a job name, then for its arguments and options."""

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        if not request.GET.get("job"):
            # Celery tasks (``is_foreign``) can't be enqueued here.
            names = sorted(job.name for job in registry if not job.is_foreign)
            return page.render(
                request, self.template, title=_("Enqueue a job"), parents=(), names=names
            )
        definition = registry.find(request.GET["job"])
        if definition is None or definition.is_foreign:
            raise Http404
        data = request.POST if request.method == "POST" else None
        return self.confirm(page, request, ArgumentsForm(definition, data=data))

    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, arguments: ArgumentsForm
    ) -> dict[str, Any]:
        definition = registry.get(request.GET["job"])
        return _context(
            request,
            definition.name,
            title=_("Enqueue %(job)s") % {"job": definition.name},
            button=_("Enqueue job"),
            arguments=arguments,
            queue=definition.queue or get_settings().default_queue,
        )

    def perform(
        self,
        page: ExtraPagesAdmin,
        request: HttpRequest,
        arguments: ArgumentsForm,
        form: forms.Form,
    ) -> HttpResponse | None:
        if not arguments.is_valid():
            return None
        options = {
            name: value for name, value in form.cleaned_data.items() if value not in {None, ""}
        }
        job = registry.get(request.GET["job"])
        values = arguments.cleaned_data["arguments"]
        user_tenants = tenant_scope(request.user) or ()
        # If the tenant was entered as a UUID or a number, keep that text as its key. Without a
        # tenant, use the user's only one, unless the job takes its tenant from an argument.
        if "tenant" in options:
            options["tenant"] = with_entered_key(options["tenant"], form["tenant"].data)
        elif len(user_tenants) == 1 and job.tenant_by is None:
            options["tenant"] = mark_key_unknown(*user_tenants)
        note = describe_input(job, values, options.get("at"))
        past_warnings = list(warn_of_start(options.get("at")))
        # Ask before enqueueing with a past start: a warning after the job has run is too late.
        if past_warnings and not _is_start_confirmed(request):
            form.add_error(
                "at", " ".join([*past_warnings, _("Submit the form again to confirm."), note])
            )
            return None
        try:
            enqueued = enqueue_job(request.user, request.GET["job"], values, **options)
        except OperationError as error:
            form.add_error(None, str(error))
            return None
        if enqueued.created:
            page.message_user(request, _("The job was enqueued.") + " " + note, messages.SUCCESS)
            for warning in warn_of_options(job, options):
                page.message_user(request, warning, messages.WARNING)
        else:
            text = _("No job was added, because this one has the same unique key.")
            page.message_user(request, text, messages.WARNING)
        return HttpResponseRedirect(admin_url(request, "activejob", "change", enqueued.id))


def _is_start_confirmed(request: HttpRequest) -> bool:
    """Return whether the user has already been asked about the start time that they posted.

    The page posts ``confirmed_at``: at first "", and the time once it has asked about it. Scripts
    don't post this field, so they aren't asked.
    """
    return request.POST.get("confirmed_at") in {None, request.POST["at"]}


def _context(request: HttpRequest, name: str, *, button: str, **context: Any) -> dict[str, Any]:
    back = admin_url(request, "activejob", "name", job=name)
    return context | {"button": button, "crumb": button, "back": back, "parents": [(name, back)]}


PAUSE_JOB: Final = _Pause(permission=actions.PAUSE_QUEUE, form=PauseJobForm)
CHANGE_PAUSE: Final = _ChangePause(permission=actions.PAUSE_QUEUE, form=PauseJobForm)
RESUME_JOB: Final = _Resume(permission=actions.PAUSE_QUEUE, form=ReasonForm)
ENQUEUE: Final = _Enqueue(permission=ENQUEUE_JOB, form=EnqueueForm, template="pgjobs/enqueue.html")
