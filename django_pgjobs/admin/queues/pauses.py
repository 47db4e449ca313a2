"""Confirmation pages of pauses: what they hold up, until when, and why."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Any, Final

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.db import connections
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.formats import time_format
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from ...administration import operations
from ...administration.actors import may
from ...conf import get_settings
from ...exceptions import OperationError
from ...models import QueueConfig
from ...observability.durations import local_time
from ...observability.problems import COUNT_AT_MOST, counted
from ...shards import on_shard
from ...store.monitoring.minutes import read_history
from ...store.monitoring.queues import QueueState, read_queues
from ..common.links import overview_address
from ..common.shards import ask_those_up, silence_of
from ..jobs.filters import known_queues

#: When people are there.
_MORNING: Final = 9


class QueueForm(forms.Form):
    """A queue, and the reason of an act on it."""

    queue = forms.CharField(label=gettext_lazy("Queue"), max_length=63)
    reason = forms.CharField(
        label=gettext_lazy("Reason, for the log and for whoever comes next"),
        max_length=1_000,
        widget=forms.TextInput(attrs={"size": 60}),
    )


class PauseForm(QueueForm):
    """How long a queue is paused."""

    until = forms.ChoiceField(choices=[(name, name) for name in ("hour", "morning", "open")])


class ResumeForm(QueueForm):
    """A queue to resume."""

    reason = forms.CharField(
        label=gettext_lazy("Reason, for the log"),
        required=False,
        max_length=1_000,
        widget=forms.TextInput(attrs={"size": 60}),
    )


def show_pause(page: Any, request: HttpRequest) -> HttpResponse:
    """Ask until when and why a queue is paused, and pause it.

    Args:
        page: the admin of queues.
        request: may name the ``queue``.

    Raises:
        PermissionDenied: the user may not pause queues.
    """
    _require(request)
    form = PauseForm(request.POST if request.method == "POST" else None)
    ends = _ends()
    if form.is_valid():
        given = form.cleaned_data
        try:
            with on_shard(None):
                is_done = operations.pause(
                    request.user,
                    given["queue"],
                    reason=given["reason"],
                    until=ends.get(given["until"]),
                )
        except OperationError as error:
            form.add_error("queue", str(error))
        else:
            return _leave(page, request, given["queue"], is_done, _("Queue %(queue)s is paused."))
    name = form.data.get("queue") or request.GET.get("queue", "")
    return _ask(
        page,
        request,
        "pgjobs/pause.html",
        name,
        title=_("Pause queue %(queue)s?") % {"queue": name} if name else _("Pause a queue"),
        form=form,
        until=form.data.get("until", "hour"),
        hour=time_format(ends["hour"], "H:i"),
        morning=time_format(ends["morning"], "H:i"),
        queues=known_queues(QueueConfig.objects.values_list("pk", flat=True)),
    )


def pause_directly(page: Any, request: HttpRequest) -> HttpResponse:
    """Pause the queue that a script or a project's own form posts as ``queue_name``.

    Raises:
        PermissionDenied: the user may not pause queues.
    """
    _require(request)
    name = request.POST["queue_name"].strip()
    try:
        with on_shard(None):
            is_done = operations.pause(request.user, name)
    except OperationError as error:
        page.message_user(request, str(error), messages.ERROR)
        return show_pause(page, request)
    return _leave(page, request, name, is_done, _("Queue %(queue)s is paused."))


def show_resume(page: Any, request: HttpRequest) -> HttpResponse:
    """Show why a queue is paused, and resume it.

    Args:
        page: the admin of queues.
        request: names the ``queue``.

    Raises:
        PermissionDenied: the user may not resume queues.
    """
    _require(request)
    form = ResumeForm(request.POST if request.method == "POST" else None)
    if form.is_valid():
        given = form.cleaned_data
        try:
            with on_shard(None):
                is_done = operations.resume(request.user, given["queue"], reason=given["reason"])
        except OperationError as error:
            form.add_error("queue", str(error))
        else:
            return _leave(page, request, given["queue"], is_done, _("Queue %(queue)s goes on."))
    name = form.data.get("queue") or request.GET.get("queue", "")
    return _ask(
        page,
        request,
        "pgjobs/resume.html",
        name,
        title=_("Resume queue %(queue)s?") % {"queue": name},
        form=form,
        config=QueueConfig.objects.filter(pk=name.replace("\x00", ""), paused=True).first(),
    )


def _require(request: HttpRequest) -> None:
    if not may(request.user, operations.PAUSE_QUEUE):
        raise PermissionDenied


def _ends() -> dict[str, datetime]:
    now = local_time()
    morning = now.replace(hour=_MORNING, minute=0, second=0, microsecond=0)
    return {
        "hour": now + timedelta(hours=1),
        "morning": morning if morning > now else morning + timedelta(days=1),
    }


def _ask(
    page: Any, request: HttpRequest, template: str, name: str, **context: Any
) -> HttpResponse:
    # The act is for all shards.
    parts, silent = ask_those_up(lambda: _read_queue(name))
    for alias in silent:
        messages.warning(request, silence_of(alias))
    state = QueueState(
        name,
        pending=sum(state.pending for state, _come in parts.values()),
        running=sum(state.running for state, _come in parts.values()),
    )
    come = sum(come for _state, come in parts.values())
    response: HttpResponse = page.render(
        request,
        template,
        parents=(),
        name=name,
        state=state,
        effects=list(_effects_on(state, come)),
        back=overview_address(request),
        **context,
    )
    return response


def _read_queue(name: str) -> tuple[QueueState, float]:
    """Return the state of a queue, and how many jobs come in a minute."""
    settings = get_settings()
    connection = connections[settings.database]
    queues = read_queues(connection, limit=COUNT_AT_MOST, silent_after=settings.silent_after)
    state = next((queue for queue in queues if queue.queue_name == name), QueueState(name))
    hours = [hour for hour in read_history(connection) if hour.queue_name == name]
    return state, sum(hour.arrived_per_minute or 0 for hour in hours)


def _effects_on(state: QueueState, come: float) -> Iterator[str]:
    """Yield what a pause does to the jobs of a queue, in sentences.

    Args:
        state: of the queue.
        come: jobs a minute; 0 if that is not known.
    """
    if state.running:
        yield _counted(
            ngettext(
                "%(count)s job is running and goes on.",
                "%(count)s jobs are running and go on.",
                state.running,
            ),
            state.running,
        )
    if state.pending:
        yield _counted(
            ngettext(
                "%(count)s job is pending and waits.",
                "%(count)s jobs are pending and wait.",
                state.pending,
            ),
            state.pending,
        )
    if come >= 1:
        yield _counted(_("About %(count)s come in a minute, and wait too."), round(come))
    elif not (state.running or state.pending):
        yield _("None of its jobs is pending or running. Those that come wait.")


def _counted(sentence: str, count: int) -> str:
    return sentence % {"count": counted(count)}


def _leave(
    page: Any, request: HttpRequest, name: str, is_done: bool, sentence: str
) -> HttpResponse:
    text = sentence if is_done else _("Queue %(queue)s was so already.")
    level = messages.SUCCESS if is_done else messages.WARNING
    page.message_user(request, text % {"queue": name}, level)
    return HttpResponseRedirect(overview_address(request))
