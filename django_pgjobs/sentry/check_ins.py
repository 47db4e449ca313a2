"""Check-ins for Sentry's cron monitoring, from the jobs of schedules that are declared in code."""

from __future__ import annotations

import re
from datetime import timedelta
from hashlib import sha256
from math import ceil
from typing import Any, Final, cast

from django.conf import settings as project
from sentry_sdk.crons import capture_checkin

from ..conf import get_settings
from ..cron.expressions import split_cron_fields
from ..cron.fields import DAY, FIELDS, WEEKDAY
from ..cron.timetables import CronTimetable, read_timetable
from ..definitions.definition import JobDefinition
from ..definitions.registry import registry
from ..definitions.retries import Backoff
from ..definitions.schedules.declaration import ScheduleOptions
from ..handler.context import JobContext

_LONGEST_SLUG: Final = 50
_MINUTE: Final = timedelta(minutes=1)

#: How late a job may start, besides its schedule's jitter.
_MARGIN: Final = timedelta(minutes=5)

#: The most that Sentry accepts as ``max_runtime``.
_LONGEST_RUN: Final = timedelta(days=7)

#: Five fields without the extensions that Sentry might read differently, such as L and #.
_PLAIN_CRON: Final = re.compile(r"[\d*,/-]+( [\d*,/-]+){2}( ([\d*,/-]|[A-Za-z]{3})+){2}")

_SHORTCUTS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
}


def check_in(context: JobContext, status: str) -> None:
    """Report the status of a scheduled run. All attempts of its job share one check-in."""
    if not get_settings().sentry_check_ins or context.tenant_id:
        return
    # The schedule and the scheduled time that the job was enqueued for, if any.
    slot = context.slot
    if slot is None or slot.at is None:
        return
    for schedule in registry.schedules:
        # A schedule's key is its name and its tenant.
        if schedule.key == (slot.schedule, 0):
            if config := build_monitor_config(schedule.options):
                config["max_runtime"] = max_runtime_minutes(
                    registry.get(context.name), context.max_attempts
                )
            capture_checkin(
                monitor_slug=monitor_slug(schedule.name),
                check_in_id=_digest(f"{context.id} {slot.schedule} {slot.at}")[:32],
                status=status,
                monitor_config=config,
            )


def monitor_slug(name: str) -> str:
    """Return the name of a schedule's monitor. Long names keep their end and stay distinct."""
    slug = re.sub(r"[^a-z0-9_]+", "-", name.lower()).strip("-")
    if name.isascii() and 0 < len(slug) <= _LONGEST_SLUG:
        return slug
    suffix = f"-{_digest(name)[:8]}"
    room = _LONGEST_SLUG - len(suffix)
    return f"{slug[-room:]}{suffix}".lstrip("-")


def build_monitor_config(options: ScheduleOptions) -> Any:
    """Return the definition of a schedule's monitor, or None if Sentry can't express it."""
    cron = " ".join((options.cron or "").split())
    cron = _SHORTCUTS.get(cron, cron)
    schedule: dict[str, object]
    if _PLAIN_CRON.fullmatch(cron):
        schedule = {"type": "crontab", "value": _spell_out(cron)}
    elif isinstance(options.every, timedelta) and not options.every % _MINUTE:
        schedule = {"type": "interval", "value": options.every // _MINUTE, "unit": "minute"}
    else:
        return None
    return {
        "schedule": schedule,
        "timezone": str(options.timezone or project.TIME_ZONE),
        "checkin_margin": ceil((options.jitter + _MARGIN) / _MINUTE),
    }


def _spell_out(cron: str) -> str:
    """List the values of each field that Sentry's parser might refuse or read differently.

    It refuses a range that wraps around, such as ``sat-sun``, and has its own rules for steps.
    """
    timetable = cast(CronTimetable, read_timetable(cron, "UTC"))
    texts = split_cron_fields(timetable.expression)
    for position, (field, text) in enumerate(zip(FIELDS, texts, strict=False)):
        ranges = re.findall(r"(\w+)-(\w+)", text)
        wraps = any(field.number_of(first) > field.number_of(last) for first, last in ranges)
        if wraps or ("/" in text and field in {DAY, WEEKDAY}):
            texts[position] = ",".join(map(str, timetable.list_values(position)))
    return " ".join(texts)


def max_runtime_minutes(job: JobDefinition, attempts: int) -> int:
    """Return the minutes that a run may take, including retries.

    A job without a timeout gets one day for all of its attempts, plus the delays between them.
    """
    backoff = job.backoff.cap if isinstance(job.backoff, Backoff) else job.backoff
    delay = backoff if isinstance(backoff, timedelta) else get_settings().backoff_cap
    timeout = None if job.progress_extends_timeout else job.effective_timeout
    if timeout:
        work_minutes = attempts * ((timeout + _MARGIN) / _MINUTE)
    else:
        work_minutes = timedelta(days=1) / _MINUTE
    backoff_minutes = (attempts - 1) * (delay / _MINUTE)
    return ceil(min(work_minutes + backoff_minutes, _LONGEST_RUN / _MINUTE))


def _digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()
