"""Admin page of errors by kind: when they come, for whom, which are new, and how to mend them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from django.contrib import messages
from django.core.exceptions import BadRequest, PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.text import Truncator
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ..administration.actors import may
from ..administration.mutes import MUTE_ERROR, mute, unmute
from ..administration.operations import REDRIVE_JOB
from ..administration.tenants import tenants_of
from ..conf import get_settings
from ..observability.durations import age_of
from ..observability.errors import summarize_errors
from ..observability.mutes import is_muted
from ..observability.tracebacks import own_frames
from ..store.bundles import Bundle
from ..store.monitoring.mutes import list_muted_errors
from ..store.monitoring.errors import ErrorGroup
from .common.base import is_storable, may_see_payloads
from .common.charts import Sparkline, sparkline
from .common.links import address_of
from .common.timeouts import shared

#: Choices of the time to look back.
PERIODS: Final = {
    "hour": (timedelta(hours=1), gettext_lazy("Last hour")),
    "day": (timedelta(days=1), gettext_lazy("Last day")),
    "week": (timedelta(days=7), gettext_lazy("Last week")),
    "month": (timedelta(days=30), gettext_lazy("Last month")),
}

_GROUPS_AT_MOST: Final = 100
_LONGEST_MESSAGE: Final = 100


@dataclass(frozen=True, slots=True)
class ErrorRow:
    """A kind of error, as the pages show it.

    Attributes:
        group: its figures.
        text: class and message of the newest; the class alone for who may not see messages.
        place: in the site's own code where the newest was raised; empty if there is none.
        new_in: the present release, if the error is new in it; else empty.
        is_muted: it raises no problem.
        chart: of the attempts that failed.
        jobs: address of the dead jobs.
        redrive: address of the page that asks before they are redriven.
    """

    group: ErrorGroup
    text: str
    place: str
    new_in: str
    is_muted: bool
    chart: Sparkline
    jobs: str
    redrive: str


def show_error_groups(page: Any, request: HttpRequest) -> HttpResponse:
    """Return the page of error groups; mute or unmute one for a POST request.

    Args:
        page: the admin of attempts.
        request: may name a period and a job.

    Raises:
        PermissionDenied: the user may not see attempts.
    """
    if not page.has_view_permission(request):
        raise PermissionDenied
    if not all(map(is_storable, [*request.GET.values(), *request.POST.values()])):
        raise BadRequest("A value has a NUL in it.")
    if request.method == "POST":
        page.message_user(request, _switch(request), messages.SUCCESS)
        return HttpResponseRedirect(request.get_full_path())
    chosen = request.GET.get("period", "day")
    period, _ignored = PERIODS.get(chosen, PERIODS["day"])
    job = request.GET.get("job") or None
    response: HttpResponse = page.render(
        request,
        "pgjobs/errors.html",
        title=_("Errors by kind"),
        crumb=_("Errors"),
        parents=(),
        rows=read_errors(request, within=period, job=job, limit=_GROUPS_AT_MOST),
        periods=[
            (
                address_of(request, "jobattempt", "errors", period=name, job=job),
                title,
                name == chosen,
            )
            for name, (_, title) in PERIODS.items()
        ],
        period=chosen,
        job=job,
        may_redrive=may(request.user, REDRIVE_JOB),
        may_mute=may(request.user, MUTE_ERROR),
    )
    return response


def read_errors(request: HttpRequest, **options: Any) -> list[ErrorRow] | None:
    """Return the kinds of errors, as ``error_groups`` with these options; None if too slow."""
    settings = get_settings()
    options["tenants"] = tenants_of(request.user)

    def read() -> tuple[list[ErrorGroup], dict[str, int]]:
        bundle = Bundle()
        groups = bundle.add(summarize_errors, **options)
        muted = bundle.add(list_muted_errors, release=settings.current_release)
        return groups(), muted()

    found = shared(request, read, "errors", options)
    return None if found is None else list(_rows_of(*found, request, options.get("first_within")))


def _rows_of(
    groups: Iterable[ErrorGroup],
    muted: dict[str, int],
    request: HttpRequest,
    first_within: timedelta | None,
) -> Iterator[ErrorRow]:
    release = get_settings().current_release
    shows_messages = may_see_payloads(request)
    for group in groups:
        # One that was there early in the time looked at may have been there before.
        is_first = first_within is None or age_of(group.first_seen) < first_within / 2
        yield ErrorRow(
            group=group,
            text=_text_of(group, shows_messages=shows_messages),
            place=_place_of(group),
            new_in=release if is_first and group.first_release == release else "",
            is_muted=is_muted(group.fingerprint, group.dead, muted),
            chart=sparkline((), group.trend),
            jobs=address_of(
                request, "activejob", status="dead", q=f"fingerprint:{group.fingerprint}"
            ),
            redrive=address_of(
                request, "completedjob", "redrive", status="dead", fingerprint=group.fingerprint
            ),
        )


def _text_of(group: ErrorGroup, *, shows_messages: bool) -> str:
    name = (group.error_class or _("Unknown error")).rpartition(".")[2]
    message = (group.error_message or "").partition("\n")[0] if shows_messages else ""
    return Truncator(f"{name}: {message}" if message else name).chars(_LONGEST_MESSAGE)


def _place_of(group: ErrorGroup) -> str:
    frames = own_frames(group.traceback or "")
    return f"{frames[-1].path}:{frames[-1].line}" if frames else ""


def _switch(request: HttpRequest) -> str:
    if not may(request.user, MUTE_ERROR):
        raise PermissionDenied
    fingerprint = request.POST.get("fingerprint", "")
    if "unmute" in request.POST:
        unmute(request.user, fingerprint)
        return _("The error raises problems again.")
    mute(request.user, fingerprint)
    return _("The error raises no problem until a new release, or ten times as many dead jobs.")
