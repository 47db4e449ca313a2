"""Confirmation pages for pausing and resuming a queue. Both actions apply to all shards."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Any, Final

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.formats import date_format

from ...administration import operations
from ...administration.access.actors import User
from ...conf import get_connection, get_settings
from ...exceptions import OperationError
from ...models import QueueConfig
from ...observability.durations import local_time
from ...observability.status.problems import COUNT_AT_MOST, format_job_count
from ...shards import on_shard
from ...store.monitoring.queues import QueueState, read_queues
from ...store.monitoring.statistics import read_history
from ...translation import gettext as _
from ...translation import gettext_lazy, ngettext
from ..common.base import ExtraPagesAdmin, reason_field
from ..common.links import overview_url
from ..common.shards import ask_available_shards, shard_down_message
from ..confirmations.base import Confirmation, ReasonForm
from ..jobs.filters import suggested_queues

#: The hour at which the working day starts.
_MORNING: Final = 9


class ResumeForm(ReasonForm):
    """The queue to resume, and an optional reason."""

    queue = forms.CharField(label=gettext_lazy("Queue"), max_length=63)


class PauseForm(ResumeForm):
    """The queue to pause, for how long, and a required reason."""

    reason = reason_field(required=True)
    until = forms.ChoiceField(choices=[(name, name) for name in ("hour", "morning", "open")])


class QueueConfirmation(Confirmation[str]):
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
            "back": overview_url(request),
            "name": name,
            "pending": sum(state.pending for state, _rate in shards.values()),
            "running": sum(state.running for state, _rate in shards.values()),
            "rate": sum(rate for _state, rate in shards.values()),
        }

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, name: str, form: forms.Form
    ) -> HttpResponse | None:
        try:
            return self.apply(page, request, **form.cleaned_data)
        except OperationError as error:
            form.add_error("queue", str(error))
            return None

    def apply(self, page: ExtraPagesAdmin, request: HttpRequest, **data: str) -> HttpResponse:
        """Run the operation on all shards, report the result, and redirect to the overview."""
        with on_shard(None):
            has_changed, text = self.run(request.user, data)
        level = messages.SUCCESS if has_changed else messages.WARNING
        page.message_user(request, text % {"queue": data["queue"]}, level)
        return HttpResponseRedirect(overview_url(request))

    def run(self, user: User, data: dict[str, str]) -> tuple[bool, str]:
        """Run the operation. Return whether it changed the queue, and a message template."""
        raise NotImplementedError


class _Pause(QueueConfirmation):
    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, name: str) -> dict[str, Any]:
        context = super().describe(page, request, name)
        return context | {
            "title": _("Pause queue %(queue)s?") % {"queue": name} if name else self.label,
            "button": _("Pause queue"),
            "effects": list(_effects(context["running"], context["pending"], context["rate"])),
            "until": request.POST.get("until", "open"),
            "ends": {
                choice: date_format(end, "D j M, H:i") for choice, end in _end_times().items()
            },
            "queues": suggested_queues(request.user),
        }

    def run(self, user: User, data: dict[str, str]) -> tuple[bool, str]:
        until = _end_times().get(data["until"])
        if operations.pause(user, data["queue"], reason=data["reason"], until=until):
            return True, _("Queue %(queue)s is paused.")
        return False, _("Queue %(queue)s is already paused.")


class _Resume(QueueConfirmation):
    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, name: str) -> dict[str, Any]:
        return super().describe(page, request, name) | {
            "title": _("Resume queue %(queue)s?") % {"queue": name},
            "button": _("Resume queue"),
            "config": QueueConfig.objects.filter(pk=name.replace("\x00", ""), paused=True).first(),
        }

    def run(self, user: User, data: dict[str, str]) -> tuple[bool, str]:
        if operations.resume(user, data["queue"], reason=data["reason"]):
            return True, _("Queue %(queue)s was resumed.")
        return False, _("Queue %(queue)s is not paused.")


PAUSE: Final = _Pause(
    permission=operations.PAUSE_QUEUE,
    label=gettext_lazy("Pause a queue"),
    form=PauseForm,
    template="pgjobs/pause.html",
)
RESUME: Final = _Resume(
    permission=operations.PAUSE_QUEUE,
    form=ResumeForm,
    template="pgjobs/resume.html",
)


def pause_directly(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """Pause the queue that a script or a project's own form posts as ``queue_name``."""
    if not PAUSE.is_allowed(request):
        raise PermissionDenied
    name = request.POST["queue_name"].strip()
    try:
        return PAUSE.apply(page, request, queue=name, reason="", until="open")
    except OperationError as error:
        page.message_user(request, str(error), messages.ERROR)
        return PAUSE.view(page, request)


def _end_times() -> dict[str, datetime]:
    now = local_time()
    morning = now.replace(hour=_MORNING, minute=0, second=0, microsecond=0)
    return {
        "hour": now + timedelta(hours=1),
        "morning": morning if morning > now else morning + timedelta(days=1),
    }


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
