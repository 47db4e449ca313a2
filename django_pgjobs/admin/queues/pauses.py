"""Confirmation pages that pause a queue, change its pause and resume it, on all shards."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, cast

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict

from ...conf import get_connection, get_settings
from ...definitions.definition import queue_problems
from ...models import QueueConfig
from ...monitoring.status.problems import COUNT_AT_MOST, format_job_count
from ...operations import actions
from ...operations.actions.queues import change_pause
from ...store.monitoring.queues import QueueState, read_queues
from ...store.monitoring.statistics import read_history
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy, ngettext
from ..common.base import ConfigAdmin, ExtraPagesAdmin, reason_field
from ..common.edits import ChangeFormMixin
from ..common.fields import PauseEndField, form_errors
from ..common.links import admin_url
from ..common.shards import ask_available_shards, shard_down_message
from ..confirmations.base import ReasonForm, SettingConfirmation, describe_pause
from ..job_names.actions import PauseJobForm
from ..jobs.filters import suggested_queues


class ResumeForm(ReasonForm):
    """The queue to resume, and an optional reason."""

    queue = forms.CharField(
        label=gettext_lazy("Queue"),
        max_length=63,
        widget=forms.TextInput({"list": "pg-suggestions"}),
    )


class PauseForm(PauseJobForm, ResumeForm):
    """The queue to pause, for how long, and a required reason."""


class PauseEndForm(ChangeFormMixin, forms.Form):
    """Another end of a pause, and an optional reason."""

    until = PauseEndField()
    reason = reason_field(required=False)


class QueueConfirmation(SettingConfirmation[str]):
    """Confirms an action on the queue that the parameter ``queue`` names. It needs no row."""

    def may_view(self, page: ExtraPagesAdmin, request: HttpRequest) -> bool:
        """Return True: the permission to pause queues is enough."""
        return True

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        name = request.POST.get("queue") or request.GET.get("queue", "")
        return self.confirm(page, request, name)

    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, name: str) -> dict[str, Any]:
        shards, unreachable = ask_available_shards(lambda: _read_queue(name))
        for alias in unreachable:
            messages.warning(request, shard_down_message(alias))
        return {
            "parents": (),
            "name": name,
            "config": _find_pause(name),
            "pending": sum(state.pending for state, _rate in shards.values()),
            "running": sum(state.running for state, _rate in shards.values()),
            "rate": sum(rate for _state, rate in shards.values()),
        }


class _Pause(QueueConfirmation):
    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, name: str) -> dict[str, Any]:
        # Ask again for a name that is invalid.
        name = "" if queue_problems(name) else name
        context = super().describe(page, request, name)
        effects = _effects(context["running"], context["pending"], context["rate"])
        change = admin_url(request, "queueconfig", "change-pause", queue=name)
        return context | {
            "alternative": context["config"] and {"label": _("Change end"), "url": change},
            "title": _("Pause queue %(queue)s?") % {"queue": name} if name else self.label,
            "button": _("Pause queue"),
            "effects": describe_pause(context["config"]) or " ".join(effects),
            "suggestions": suggested_queues(request.user),
        }

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, name: str, form: forms.Form
    ) -> HttpResponse | None:
        # Look first, because the pause adds the queue to the known ones.
        known, _unreachable = ask_available_shards(lambda: suggested_queues(request.user))
        is_known = any(form.cleaned_data["queue"] in queues for queues in known.values())
        response = super().perform(page, request, name, form)
        if response and not is_known:
            text = _("No registered job uses a queue with this name.")
            page.message_user(request, text, messages.WARNING)
        return response

    def run(self, request: HttpRequest, name: str, data: dict[str, Any]) -> tuple[bool, str]:
        if actions.pause(request.user, data["queue"], reason=data["reason"], until=data["until"]):
            return True, _("Queue %(queue)s is paused.") % data
        return False, describe_pause(_find_pause(data["queue"]), is_refused=True)


class _Resume(QueueConfirmation):
    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, name: str) -> dict[str, Any]:
        return super().describe(page, request, name) | {
            "title": _("Resume queue %(queue)s?") % {"queue": name},
            "button": _("Resume queue"),
        }

    def run(self, request: HttpRequest, name: str, data: dict[str, Any]) -> tuple[bool, str]:
        if actions.resume(request.user, data["queue"], reason=data["reason"]):
            return True, _("Queue %(queue)s was resumed.") % data
        return False, _("Queue %(queue)s is not paused.") % data


class _ChangePause(SettingConfirmation[QueueConfig]):
    """Changes the end of the pause of the queue in ``?queue=``."""

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        name = request.GET.get("queue", "")
        with cast("ConfigAdmin", page).lock_if_posted(request, name):
            queue = page.get_object(request, name)
            if queue is not None and queue.paused:
                return self.confirm(page, request, queue)
        text = _("Queue %(queue)s is not paused.") % {"queue": name[:100]}
        page.message_user(request, text, messages.WARNING)
        return HttpResponseRedirect(admin_url(request, "queueconfig"))

    def make_form(self, queue: QueueConfig, data: QueryDict | None) -> forms.Form:
        return PauseEndForm(data, initial={"until": queue.paused_until})

    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, queue: QueueConfig
    ) -> dict[str, Any]:
        return {
            "title": _("Change the pause of queue %(queue)s?") % {"queue": queue.pk},
            "button": _("Save"),
        }

    def run(
        self, request: HttpRequest, queue: QueueConfig, data: dict[str, Any]
    ) -> tuple[bool, str]:
        return change_pause(request.user, queue.pk, **data), _("Saved.")

    def back(self, request: HttpRequest, queue: QueueConfig) -> str:
        return admin_url(request, "queueconfig", "change", queue.pk)


CHANGE_PAUSE: Final = _ChangePause(permission=actions.PAUSE_QUEUE)
PAUSE: Final = _Pause(
    permission=actions.PAUSE_QUEUE,
    label=gettext_lazy("Pause a queue"),
    form=PauseForm,
    template="pgjobs/pause.html",
)
RESUME: Final = _Resume(
    permission=actions.PAUSE_QUEUE,
    form=ResumeForm,
    template="pgjobs/resume.html",
)


def pause_directly(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """Pause the queue that a script or a project's own form posts as ``queue_name``."""
    if not PAUSE.is_allowed(request):
        raise PermissionDenied
    name = request.POST["queue_name"].strip()
    form = PauseForm({"queue": name})
    form.fields["reason"].required = False
    if form.is_valid() and (response := PAUSE.perform(page, request, name, form)):
        return response
    page.message_user(request, form_errors(form), messages.ERROR)
    return PAUSE.view(page, request)


def _find_pause(name: str) -> QueueConfig | None:
    return QueueConfig.objects.filter(pk=name.replace("\x00", ""), paused=True).first()


def _read_queue(name: str) -> tuple[QueueState, float]:
    """Return a queue's state, and the jobs enqueued per minute (0 if unknown)."""
    connection = get_connection()
    queues = read_queues(
        connection, limit=COUNT_AT_MOST, unresponsive_after=get_settings().unresponsive_after
    )
    state = next((queue for queue in queues if queue.queue_name == name), QueueState(name))
    hours = [hour for hour in read_history(connection) if hour.queue_name == name]
    return state, sum(hour.arrived_per_minute or 0 for hour in hours)


def _effects(running: int, pending: int, rate: float) -> Iterator[str]:
    """Yield sentences that describe how a pause affects a queue's jobs."""
    if running:
        yield ngettext(
            "%(count)s running job will continue.",
            "%(count)s running jobs will continue.",
            running,
        ) % {"count": format_job_count(running)}
    if pending:
        yield ngettext(
            "%(count)s pending job will wait.", "%(count)s pending jobs will wait.", pending
        ) % {"count": format_job_count(pending)}
    if rate >= 1:
        text = _("New jobs, about %(count)s per minute, will also wait.")
        yield text % {"count": format_job_count(round(rate))}
    elif not (running or pending):
        yield _("The queue has no pending or running jobs. New jobs will wait.")
