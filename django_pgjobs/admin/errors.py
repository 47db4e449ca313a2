"""The error groups page: when errors occur, which tenants they affect, and which are new."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from django.contrib import messages
from django.core.exceptions import BadRequest, PermissionDenied
from django.db import connections
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils import timezone
from django.utils.text import Truncator

from ..conf import get_settings
from ..definitions.registry import registry
from ..monitoring.durations import time_since
from ..monitoring.errors import is_muted
from ..operations.access.actors import has_permission
from ..operations.access.tenants import tenant_scope
from ..operations.actions import REDRIVE_JOB
from ..operations.actions.mutes import MUTE_ERROR, mute, unmute
from ..shards import on_shard
from ..store.monitoring.errors import ErrorGroup, list_muted_errors, read_error_groups
from ..utils.translation import gettext as _
from .common.base import ExtraPagesAdmin, is_storable, may_see_payloads
from .common.charts import Sparkline, sparkline
from .common.links import admin_url
from .common.markup import error_location, short_class_name
from .common.pagers import Paged, Pager
from .common.timeouts import cached_with_timeout
from .jobs.filters import PERIODS

_GROUPS_AT_MOST: Final = 100
_LONGEST_MESSAGE: Final = 100


@dataclass(frozen=True, slots=True)
class ErrorRow:
    """An error group, ready for display.

    Attributes:
        group: Its statistics.
        text: The class of the newest error, and its message if the user may see payloads.
        location: Where the project's code raised the newest error, or empty.
        new_in: The current release if the error first appeared in it, otherwise empty.
        is_muted: The error isn't reported as a problem.
        chart: Failed attempts over time.
        jobs: The URL of the list of its dead jobs.
        redrive: The URL of the confirmation page that redrives them.
    """

    group: ErrorGroup
    text: str
    location: str
    new_in: str
    is_muted: bool
    chart: Sparkline
    jobs: str
    redrive: str


def show_error_groups(page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
    """Show the error groups of a period and job name. A POST request mutes or unmutes one.

    Raises:
        PermissionDenied: The user may not view attempts.
    """
    page.require_view(request)
    if not all(map(is_storable, [*request.GET.values(), *request.POST.values()])):
        raise BadRequest("Null characters are not allowed.")
    if request.method == "POST":
        with on_shard(None):
            page.message_user(request, _mute_or_unmute(request), messages.SUCCESS)
        return HttpResponseRedirect(request.get_full_path())
    chosen = next((name for name in PERIODS if name == request.GET.get("period")), "day")
    job = request.GET.get("job") or None
    return page.render(
        request,
        "pgjobs/errors.html",
        title=_("Error groups"),
        crumb=_("Errors"),
        parents=(),
        rows=_read_page(request, chosen, job),
        periods=[
            # Its URL, its title, and whether it is the current one.
            (
                admin_url(request, "jobattempt", "errors", period=name, job=job),
                title,
                name == chosen,
            )
            for name, (_, title) in PERIODS.items()
        ],
        period=chosen,
        job=job,
        may_redrive=has_permission(request.user, REDRIVE_JOB),
        may_mute=has_permission(request.user, MUTE_ERROR),
    )


def _read_page(request: HttpRequest, period: str, job: str | None) -> Paged[ErrorRow] | None:
    """Return a page of the groups by frequency. On each page, those with dead jobs come first."""
    pager = Pager(request, _GROUPS_AT_MOST)
    rows = read_errors(request, job, period, limit=pager.limit, skipped=pager.skipped)
    if rows is None:
        return None
    page = pager.cut(sorted(rows, key=lambda row: (-row.group.count, row.group.fingerprint)))
    page.sort(key=lambda row: not row.group.dead)
    return page


def read_errors(
    request: HttpRequest, job: str | None, period: str, **options: Any
) -> list[ErrorRow] | None:
    """Return the error groups with the jobs that died in ``period``, or None on a timeout."""
    settings = get_settings()
    options = dict.fromkeys(("within", "dead_for"), PERIODS[period][0]) | options
    options["job_names"] = None if job is None else registry.stored_names(job)
    options["tenants"] = tenant_scope(request.user)

    def read() -> tuple[list[ErrorGroup], dict[str, int]]:
        connection = connections[settings.database]
        groups = read_error_groups(connection, **options)
        return groups, list_muted_errors(connection, release=settings.current_release)

    result = cached_with_timeout(request, read, "errors", options)
    if result is None:
        return None
    groups, muted = result
    return list(_error_rows(groups, muted, request, period, options.get("first_within")))


def read_recent_errors(request: HttpRequest, job: str | None = None) -> list[ErrorRow] | None:
    """Return the main error groups of the last hour, for a section of another page."""
    # Look back only a week for whether an error is new. Planning all partitions would be slow.
    hour = timedelta(hours=1)
    week = timedelta(days=7)
    return read_errors(request, job, "day", within=hour, first_within=week, bars=60, limit=5)


def _error_rows(
    groups: Iterable[ErrorGroup],
    muted: dict[str, int],
    request: HttpRequest,
    period: str,
    first_within: timedelta | None,
) -> Iterator[ErrorRow]:
    release = get_settings().current_release
    shows_messages = may_see_payloads(request)
    since = (timezone.now() - PERIODS[period][0]).isoformat()
    for group in groups:
        dead: dict[str, Any] = {"status": "dead", "fingerprint": group.fingerprint}
        # ``first_within`` is how far back the query looked for the error's first occurrence. If it
        # found that in the earlier half of that time, the error may be older still.
        is_first = first_within is None or time_since(group.first_seen) < first_within / 2
        yield ErrorRow(
            group=group,
            text=_error_text(group, shows_messages=shows_messages),
            location=error_location(group.traceback),
            new_in=release if is_first and group.first_release == release else "",
            is_muted=is_muted(group.fingerprint, group.dead, muted),
            chart=sparkline((), group.trend),
            jobs=admin_url(
                request,
                "activejob",
                status="dead",
                q=f"fingerprint:{group.fingerprint}",
                since=period,
            ),
            redrive=admin_url(request, "completedjob", "redrive", **dead, since=since),
        )


def _error_text(group: ErrorGroup, *, shows_messages: bool) -> str:
    name = short_class_name(group.error_class) or _("Unknown error")
    message = (group.error_message or "").partition("\n")[0] if shows_messages else ""
    return Truncator(f"{name}: {message}" if message else name).chars(_LONGEST_MESSAGE)


def _mute_or_unmute(request: HttpRequest) -> str:
    if not has_permission(request.user, MUTE_ERROR):
        raise PermissionDenied
    fingerprint = request.POST.get("fingerprint", "")
    if "unmute" in request.POST:
        unmute(request.user, fingerprint)
        return _("The error is no longer muted.")
    mute(request.user, fingerprint)
    return _("The error is muted until the next release, or until its dead jobs grow tenfold.")
