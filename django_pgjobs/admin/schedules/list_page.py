"""The schedule list: late schedules first, then by next run, each with its recent runs.

The confirmation for pausing a schedule is here too.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import groupby
from operator import attrgetter
from typing import Any, Final

from django import forms
from django.db import models
from django.db.models import Case, Min, Q, Value, When
from django.db.models.functions import Now
from django.http import HttpRequest, HttpResponse
from django.utils import timezone
from django.utils.formats import date_format

from ...conf import get_connection
from ...cron.policies import NEVER
from ...exceptions import InvalidSchedule
from ...models import ActiveJob, AuditEntry, CompletedJob, CronSchedule
from ...monitoring.durations import local_time
from ...operations.access.actors import User
from ...operations.actions import schedules
from ...operations.schedules.schedule_warnings import list_schedule_warnings
from ...operations.schedules.upcoming import is_active, list_upcoming
from ...operations.tenant_names import SEARCHED_AT_MOST, find_tenant_id, search_tenants_by_name
from ...states import JobStatus
from ...store.history import CLOCK_SKEW
from ...store.monitoring.lists import RunRow, list_runs
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from ..common.base import ExtraPagesAdmin
from ..common.charts import SPARKLINE_HEIGHT, Sparkline
from ..common.pagers import Paged, Pager, search_text
from ..common.timeouts import with_timeout
from ..confirmations.base import Prompt, RowConfirmation
from .descriptions import describe_cron
from .waiting_runs import describe_waiting_runs, warn_of_waiting_runs

SHOWN: Final = 100

_RUNS_IN_CHART: Final = 20

#: How many scheduled times are shown after the next one.
_FURTHER_TIMES: Final = 3

#: The width of a bar in the chart, including its gap, in pixels.
_BAR_WIDTH: Final = 6

_FAILED: Final = frozenset({JobStatus.DEAD.value, JobStatus.CANCELLED.value})

#: A schedule is late once it has been due for this long.
_LATE_AFTER: Final = timedelta(minutes=1)

#: ``CronSchedule.has_ended`` as a condition.
_HAS_ENDED: Final = Q(next_run_at__year__gte=NEVER.year)

#: The states by which the list can be filtered.
_STATES: Final = {
    "active": gettext_lazy("Active"),
    "failing": gettext_lazy("Failing"),
    "paused": gettext_lazy("Paused"),
    "ended": gettext_lazy("Ended"),
    "removed": gettext_lazy("Removed from code"),
}


@dataclass(frozen=True, slots=True)
class Run:
    """One run of a schedule, with its status label."""

    row: RunRow
    label: str


@dataclass(frozen=True, slots=True)
class RunChart(Sparkline):
    """One bar per run, the latest on the right."""

    label: str


@dataclass(frozen=True, slots=True)
class ScheduleSummary:
    """A row of the schedule list.

    Attributes:
        when: the cron expression in words.
        due_at: the next scheduled time, if it is known.
        is_late: whether the schedule is overdue.
        further: the scheduled times after the next one.
        pause: the audit entry that says who paused it and why.
        warnings: why it may not do what was intended.
    """

    schedule: CronSchedule
    when: str
    due_at: datetime | None
    is_late: bool
    further: str
    last: Run | None
    chart: RunChart | None
    pause: AuditEntry | None
    warnings: list[str]


def read_list(request: HttpRequest, rows: models.QuerySet[CronSchedule]) -> dict[str, Any]:
    """Return a page of the schedules that match the request's search and state."""
    if text := search_text(request):
        rows = rows.filter(_matching(rows, text))
    state = next((name for name in _STATES if name == request.GET.get("state")), "")

    def read_page() -> Paged[ScheduleSummary]:
        return read_schedules(in_state(rows, state) if state else rows, Pager(request, SHOWN))

    return {"schedules": with_timeout(read_page), "text": text, "state": state, "states": _STATES}


def _matching(rows: models.QuerySet[CronSchedule], text: str) -> Q:
    """Return a filter by the name of a schedule, or by the name or id of its tenant."""
    tenant_ids = rows.order_by("tenant_id").values_list("tenant_id", flat=True).distinct()
    tenants = search_tenants_by_name(
        with_timeout(lambda: list(tenant_ids[:SEARCHED_AT_MOST])) or (), text
    )
    if (tenant := find_tenant_id(text)) is not None:
        tenants.append(tenant)
    return Q(name__icontains=text) | Q(tenant_id__in=tenants)


def in_state(rows: models.QuerySet[CronSchedule], state: str) -> models.QuerySet[CronSchedule]:
    """Return the schedules in one of ``_STATES``. The failing ones are also active."""
    if state == "removed":
        return rows.filter(removed_at__isnull=False)
    if state == "paused":
        return rows.filter(removed_at=None, enabled=False)
    ended_filter = _HAS_ENDED if state == "ended" else ~_HAS_ENDED
    rows = rows.filter(ended_filter, removed_at=None, enabled=True)
    return rows.filter(_is_failing(rows)) if state == "failing" else rows


def _is_failing(rows: models.QuerySet[CronSchedule]) -> Q:
    """Return the condition that a schedule can't fire, is late, or that its last job failed."""
    condition = ~Q(problem="") | Q(next_run_at__lt=Now() - _LATE_AFTER)
    if since := rows.aggregate(since=Min("last_run_at"))["since"]:
        retrying = ActiveJob.objects.filter(status=JobStatus.FAILED)
        dead = CompletedJob.objects.filter(
            status=JobStatus.DEAD, completed_at__gte=since - CLOCK_SKEW
        )
        condition |= Q(last_job_id__in=retrying.values("pk"))
        condition |= Q(last_job_id__in=dead.values("pk"))
    return condition


def read_schedules(rows: models.QuerySet[CronSchedule], pager: Pager) -> Paged[ScheduleSummary]:
    """Return a page of schedules, each with its recent runs."""
    page = pager.read(rows.order_by(_urgency(), "next_run_at", "name", "tenant_id"))
    last_runs = list_runs(
        get_connection(), [schedule.pk for schedule in page], limit=_RUNS_IN_CHART
    )
    entries = _read_pause_entries([schedule.name for schedule in page if not schedule.enabled])
    runs = {key: list(group) for key, group in groupby(last_runs, attrgetter("schedule_id"))}
    pauses = {
        (entry.subject, tenant): entry
        for entry in entries
        if entry.act == "pause schedule" or entry.details.get("enabled") == "False"
        for tenant in entry.tenants or ()
    }
    return page.with_rows(
        _summarize_schedule(schedule, runs.get(schedule.pk, ()), pauses) for schedule in page
    )


def _urgency() -> Case:
    """Return the sort rank: unable to fire, late, normal, paused, and removed from code."""
    return Case(
        When(removed_at__isnull=False, then=Value(4)),
        When(enabled=False, then=Value(3)),
        When(~Q(problem=""), then=Value(0)),
        When(next_run_at__lt=Now() - _LATE_AFTER, then=Value(1)),
        default=Value(2),
    )


def _read_pause_entries(names: Sequence[str]) -> models.QuerySet[Any]:
    """Return the latest audit entry that pauses or resumes, for each schedule name and tenant."""
    is_switch = Q(act__in=["pause schedule", "resume schedule"])
    is_checkbox = Q(act="change schedule", details__has_key="enabled")
    entries = AuditEntry.objects.filter(is_switch | is_checkbox, subject__in=names)
    return entries.order_by("subject", "tenants", "-pk").distinct("subject", "tenants")


def _summarize_schedule(
    schedule: CronSchedule, runs: Sequence[RunRow], pauses: Mapping[tuple[str, int], AuditEntry]
) -> ScheduleSummary:
    is_firing = is_active(schedule)
    due_at: datetime | None = schedule.next_run_at if is_firing else None
    is_late = due_at is not None and due_at < timezone.now() - _LATE_AFTER
    if is_firing and not is_late and (since := due_at or timezone.now()) <= timezone.now():
        # Until maintenance has checked it, a row has the time of its edit, or none if it is new.
        due_at = next(iter(_list_times(schedule, 1, since - timedelta.resolution)), None)
    further = "" if due_at is None else _format_further_times(schedule, due_at)
    return ScheduleSummary(
        schedule,
        when=describe_cron(schedule.cron_expression),
        due_at=due_at,
        is_late=is_late,
        further=further,
        last=Run(runs[0], _run_label(runs[0])) if runs else None,
        chart=_chart(schedule.name, runs) if runs else None,
        pause=None if schedule.enabled else pauses.get((schedule.name, schedule.tenant_id)),
        warnings=list_schedule_warnings(schedule),
    )


def _list_times(schedule: CronSchedule, count: int, after: datetime) -> list[datetime]:
    """Return the next scheduled times in the current time zone, or none if it is invalid."""
    try:
        # Without USE_TZ, the datetime is naive.
        return [local_time(slot.at) for slot in list_upcoming(schedule, count, after.astimezone())]
    except InvalidSchedule:
        return []


def _format_further_times(schedule: CronSchedule, due_at: datetime) -> str:
    """Format the times after the next one: as times within 12 hours of it, otherwise as dates."""
    times = _list_times(schedule, _FURTHER_TIMES, due_at)
    near = local_time(due_at) + timedelta(hours=12)
    pattern = "D j M" if all(time.year == local_time().year for time in times) else "D j M Y"
    return ", ".join(date_format(time, "H:i" if time < near else pattern) for time in times)


def _run_label(run: RunRow) -> str:
    if run.job_id is None:
        return _("skipped")
    return str(JobStatus(run.status).label) if run.status else _("deleted")


def _chart(name: str, runs: Sequence[RunRow]) -> RunChart:
    """Draw one bar per run: up in proportion to its run time, or down if it failed."""
    in_order = list(reversed(runs))
    failed = [run.status in _FAILED for run in in_order]
    # In pixels from the top. A failed run's bar is 7 long, and starts 1 below the axis.
    axis = SPARKLINE_HEIGHT - 8 if any(failed) else SPARKLINE_HEIGHT - 1
    longest = max((run.took for run in in_order if run.took), default=timedelta(0))
    # SVG path data. Each bar moves to its x on the axis, 2.5 pixels into its column, and draws a
    # vertical line from there.
    up = ""
    down = ""
    for index, run in enumerate(in_order):
        start = f"M{_BAR_WIDTH * index + 2}.5"
        if failed[index]:
            down += f"{start} {axis + 1}v7"
        elif run.took is not None:
            height = max(1, round((axis - 1) * (run.took / longest))) if longest else 1
            up += f"{start} {axis}v-{height}"
    completed = sum(run.status == JobStatus.COMPLETED.value for run in runs)
    label = _("%(name)s: %(completed)d of the last %(count)d runs completed") % {
        "name": name,
        "completed": completed,
        "count": len(runs),
    }
    return RunChart(
        _BAR_WIDTH * _RUNS_IN_CHART, f"M0 {axis}.5h{_BAR_WIDTH * _RUNS_IN_CHART}", up, down, label
    )


def _pause_prompt(schedule: CronSchedule) -> Prompt:
    return Prompt(
        title=_("Pause schedule %(name)s?") % {"name": schedule.name},
        paragraphs=[
            _("It will enqueue no jobs until it is resumed. Missed runs are not made up later."),
            _("Jobs that are already running will continue."),
        ],
        button=_("Pause schedule"),
    )


def _pause(user: User, schedule: CronSchedule, reason: str) -> str:
    schedules.pause_schedule(user, schedule.pk, reason=reason)
    return _("Schedule %(name)s is paused.") % {"name": schedule.name}


class _PauseConfirmation(RowConfirmation[CronSchedule]):
    """Also lists the waiting runs that the pause doesn't stop, before and after confirming."""

    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, row: CronSchedule
    ) -> dict[str, Any]:
        context = super().describe(page, request, row)
        waiting = describe_waiting_runs(page, request, [row])
        return context | {"paragraphs": [*context["paragraphs"], *waiting]}

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, row: CronSchedule, form: forms.Form
    ) -> HttpResponse:
        response = super().perform(page, request, row, form)
        warn_of_waiting_runs(page, request, [row])
        return response


PAUSE: Final = _PauseConfirmation(
    permission=schedules.PAUSE_SCHEDULE, prompt=_pause_prompt, run=_pause
)
