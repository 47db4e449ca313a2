"""Time travel for tests: rows get older, and no clock is changed.

Whatever looks at them afterwards, in this process or in another one, finds that their time has
come, while new rows begin at the present.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import timedelta
from typing import Any, Final

from django.db import connections, models

from ..conf import get_settings
from ..models import (
    ActiveJob,
    Breaker,
    CompletedJob,
    CronSchedule,
    JobAttempt,
    JobBatch,
    QueueConfig,
    Quota,
)
from ..models.internal import EnqueueCount, JobKey, LimitUse, OutcomeCount, Reservation
from ..producer.jobs import JobRequest
from ..shards import ask_each
from ..store.quotas import count_backlogs, count_pending_jobs
from .schedules import find_schedules, fire_schedules

_PART: Final = re.compile(
    r"\s*(\d+)\s*(s|m|h|d|w|seconds?|minutes?|hours?|days?|weeks?)(?![a-z])\s*"
)

_UNITS: Final = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days", "w": "weeks"}


_AGING: Final = (
    ActiveJob,
    CompletedJob,
    JobAttempt,
    JobBatch,
    Breaker,
    QueueConfig,
    OutcomeCount,
    EnqueueCount,
    JobKey,
    Reservation,
)


def advance(duration: timedelta | str, *, schedules: Iterable[JobRequest[...] | str] = ()) -> None:
    """Let time pass for jobs: delays, backoffs, leases and expiries run out.

    Nothing runs meanwhile; ``run_jobs`` runs what is due then. Python's clock stays as it is.

    Args:
        duration: a timedelta above zero, or text such as ``"90s"``, ``"2 hours"`` or ``"1d 12h"``.
        schedules: cron schedules that enqueue a job for each slot that comes meanwhile: jobs that
            declare one, or names. The others do not fire, so that no test meets the jobs of a
            schedule that it has nothing to do with.

    Raises:
        ValueError: that is no such duration.
        LookupError: there is no such schedule.
    """
    passed = parse_duration(duration)
    ids = [pk for schedule in schedules for pk in find_schedules(schedule)]
    ask_each(lambda: _advance(passed, ids))


def _advance(passed: timedelta, schedule_ids: list[int]) -> None:
    for model in _AGING:
        make_older(model.objects.all(), passed)
    # A period of a limit is counted a little longer than declared.
    LimitUse.objects.update(used_at=models.F("used_at") - 1.02 * passed)
    schedules = CronSchedule.objects.filter(pk__in=schedule_ids)
    if schedules.exists():
        fired, ahead = fire_schedules(schedules, passed)
        # Their slots are to come, and for the test they have passed.
        make_older(ActiveJob.objects.filter(pk__in=fired), ahead)
    count_for_quotas()


def count_for_quotas() -> None:
    """Count the waiting jobs of all quotas, as maintenance does every second."""
    settings = get_settings()
    if settings.quotas and (quotas := Quota.objects.update(counted_at=None)):
        count_pending_jobs(connections[settings.database], limit=quotas)
        count_backlogs(connections[settings.database])


def make_older(rows: models.QuerySet[Any], duration: timedelta) -> None:
    """Move every instant of some rows into the past."""
    instants = [
        field.name
        for field in rows.model._meta.concrete_fields
        if isinstance(field, models.DateTimeField)
    ]
    rows.update(**{name: models.F(name) - duration for name in instants})


def parse_duration(duration: timedelta | str) -> timedelta:
    """Return a duration above zero, which may be given as text.

    Raises:
        ValueError: it is none.
    """
    parsed = duration if isinstance(duration, timedelta) else _read(duration)
    if parsed is None or parsed <= timedelta(0):
        raise ValueError(
            f"A duration must be a timedelta above zero, or text such as '90s' or '2h 30m', "
            f"not {duration!r}."
        )
    return parsed


def _read(text: object) -> timedelta | None:
    if not isinstance(text, str) or not re.fullmatch(f"(?:{_PART.pattern})+", text):
        return None
    parts = [(_UNITS[unit[0]], int(number)) for number, unit in _PART.findall(text)]
    return sum((timedelta(**{unit: number}) for unit, number in parts), timedelta(0))
