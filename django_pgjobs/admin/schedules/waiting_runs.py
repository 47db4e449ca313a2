"""Tells the user which runs still start after they pause or delete a schedule."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from django.contrib import admin, messages
from django.http import HttpRequest
from django.utils.html import format_html

from ...models import ActiveJob, CronSchedule
from ...operations.schedules.waiting_runs import list_waiting_runs
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..common.links import admin_url
from ..common.timeouts import with_timeout
from ..jobs.search import prefixed
from ..jobs.tables import visible_rows


def warn_of_waiting_runs(
    page: admin.ModelAdmin[CronSchedule], request: HttpRequest, schedules: Collection[CronSchedule]
) -> None:
    """Show a message for each schedule that has waiting runs."""
    for text in describe_waiting_runs(page, request, schedules):
        page.message_user(request, text, messages.WARNING)


def describe_waiting_runs(
    page: admin.ModelAdmin[CronSchedule], request: HttpRequest, schedules: Collection[CronSchedule]
) -> Iterator[str]:
    """Yield HTML for each schedule that has waiting runs, with a link if the user may see jobs."""
    waiting = with_timeout(lambda: list_waiting_runs(schedules))
    may_see_jobs = visible_rows(page.admin_site, request, ActiveJob) is not None
    for schedule in schedules:
        if waiting is None:
            text = _("Runs of %(name)s may still be waiting, and will start unless cancelled.")
            text %= {"name": schedule.name}
        elif count := len(waiting[schedule.pk]):
            text = ngettext(
                "%(count)d run of %(name)s is still waiting, and will start unless cancelled.",
                "%(count)d runs of %(name)s are still waiting, and will start unless cancelled.",
                count,
            ) % {"count": count, "name": schedule.name}
        else:
            continue
        if may_see_jobs:
            url = _url_of_runs(request, schedule)
            text = format_html('{} <a href="{}">{}</a>', text, url, _("View runs"))
        yield text


def _url_of_runs(request: HttpRequest, schedule: CronSchedule) -> str:
    search = prefixed("schedule", schedule.name)
    return admin_url(request, "activejob", q=search, tenant=schedule.tenant_id)
