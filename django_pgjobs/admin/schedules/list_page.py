"""List of schedules: late ones first, then by what is due next, each with its last runs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import groupby
from operator import attrgetter
from typing import Any, Final

from django.db import models
from django.db.models import Case, Value, When
from django.db.models.functions import Now
from django.utils import timezone
from django.utils.formats import date_format
from django.utils.translation import gettext as _

from ...definitions.schedules.previews import preview
from ...exceptions import InvalidSchedule
from ...models import AuditEntry, CronSchedule
from ...observability.durations import local_time
from ...states import JobStatus
from ...store.bundles import Bundle
from ...store.monitoring.lists import RunRow, list_runs
from ..common.charts import HEIGHT
from .descriptions import in_words

SHOWN: Final = 100

_RUNS: Final = 20

#: Times that are shown after the next one.
_FURTHER: Final = 3

#: A schedule is late when it has been due for so long.
_LATE_AFTER: Final = timedelta(minutes=1)

#: Pixels of a bar of the chart with its gap.
_STEP: Final = 6

_FAILED: Final = frozenset({JobStatus.DEAD.value, JobStatus.CANCELLED.value})


@dataclass(frozen=True, slots=True)
class Run:
    """A run of a schedule as the page shows it."""

    row: RunRow
    label: str


@dataclass(frozen=True, slots=True)
class RunChart:
    """A bar for each run, the last one at the right; see ``charts.Sparkline`` for the paths."""

    width: int
    axis: str
    up: str
    down: str
    label: str


@dataclass(frozen=True, slots=True)
class ScheduleLine:
    """A schedule as the page shows it.

    Attributes:
        schedule: its row.
        when: its cron expression in words.
        is_late: it is due and has not fired.
        further: the times after the next one.
        last: its last run, or None.
        chart: of its last runs, or None.
        pause: who has paused it and why, or None.
    """

    schedule: CronSchedule
    when: str
    is_late: bool
    further: str
    last: Run | None
    chart: RunChart | None
    pause: AuditEntry | None


def read_schedules(rows: models.QuerySet[CronSchedule], text: str) -> list[ScheduleLine]:
    """Return the first schedules, at most one more than are shown.

    Args:
        rows: those that the user may see.
        text: part of the name of those that he looks for, or empty.
    """
    if text:
        rows = rows.filter(name__icontains=text)
    found = list(rows.order_by(_urgency(), "next_run_at", "name", "tenant_id")[: SHOWN + 1])
    bundle = Bundle()
    last_runs = bundle.add(list_runs, [schedule.pk for schedule in found], limit=_RUNS)
    entries = bundle.rows(_pauses_of([one.name for one in found if not one.enabled]))
    runs = {key: list(group) for key, group in groupby(last_runs(), attrgetter("schedule_id"))}
    pauses = {(one.subject, tenant): one for one in entries() for tenant in one.tenants or ()}
    return [_line_of(schedule, runs.get(schedule.pk, ()), pauses) for schedule in found]


def _urgency() -> Case:
    return Case(
        When(removed_at__isnull=False, then=Value(4)),
        When(enabled=False, then=Value(3)),
        When(~models.Q(problem=""), then=Value(0)),
        When(next_run_at__lt=Now() - _LATE_AFTER, then=Value(1)),
        default=Value(2),
    )


def _pauses_of(names: Sequence[str]) -> models.QuerySet[Any]:
    """Return the last entry of the log about the pause of each schedule, of each tenant."""
    entries = AuditEntry.objects.filter(act="pause schedule", subject__in=names)
    return entries.order_by("subject", "tenants", "-pk").distinct("subject", "tenants")


def _line_of(
    schedule: CronSchedule, runs: Sequence[RunRow], pauses: Mapping[tuple[str, int], AuditEntry]
) -> ScheduleLine:
    is_live = schedule.enabled and schedule.removed_at is None
    due_at: datetime | None = schedule.next_run_at
    return ScheduleLine(
        schedule,
        in_words(schedule.cron_expression),
        is_late=is_live and due_at is not None and due_at < timezone.now() - _LATE_AFTER,
        further=_further(schedule) if is_live and due_at is not None else "",
        last=Run(runs[0], _label_of(runs[0])) if runs else None,
        chart=_chart(schedule.name, runs) if runs else None,
        pause=None if schedule.enabled else pauses.get((schedule.name, schedule.tenant_id)),
    )


def _further(schedule: Any) -> str:
    """Return the times after the next one: as times on the same day, else as days."""
    # Without USE_TZ it has no zone.
    due_at = schedule.next_run_at.astimezone()
    try:
        slots = preview(schedule.cron_expression, schedule.timezone, count=_FURTHER, after=due_at)
    except InvalidSchedule:
        return ""
    times = [local_time(slot.at) for slot in slots]
    near = local_time(due_at) + timedelta(hours=12)
    return ", ".join(date_format(time, "H:i" if time < near else "D j M") for time in times)


def _label_of(run: RunRow) -> str:
    if run.job_id is None:
        return _("skipped")
    return str(JobStatus(run.status).label) if run.status else _("gone")


def _chart(name: str, runs: Sequence[RunRow]) -> RunChart:
    """Return a bar for each run: upwards as long as it took, downwards where it failed."""
    in_order = list(reversed(runs))
    failed = [run.status in _FAILED for run in in_order]
    axis = HEIGHT - 8 if any(failed) else HEIGHT - 1
    longest = max((run.took for run in in_order if run.took), default=timedelta(0))
    up = down = ""
    for index, run in enumerate(in_order):
        start = f"M{_STEP * index + 2}.5"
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
    return RunChart(_STEP * _RUNS, f"M0 {axis}.5h{_STEP * _RUNS}", up, down, label)
