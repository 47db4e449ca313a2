"""Find the schedule in code that already does the work of a stored or an imported one.

With both schedules, the job would run twice. The system checks warn of that, and the import from
Celery beat checks for it.

A *timetable* computes the times of a cron expression or an interval in a time zone. Different
expressions can give the same times, so two timetables are compared by their next time after each
of many sample instants.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Any, Final

from django.conf import settings

from ...arguments.payloads import decode_payload
from ...conf import get_settings
from ...cron.dates import ScheduleTimes, read_schedule_times
from ...cron.intervals import read_interval
from ...cron.timetables import CronTimetable, Timetable, read_timetable
from ...definitions.definition import JobDefinition
from ...definitions.registry import registry
from ...definitions.schedules.declaration import Schedule, stored_expression

#: Two timetables are compared at this many instants, this far apart. Together, they fall on
#: every second of a minute, minute of an hour, hour of a day, weekday and month.
_SAMPLES: Final = 400
_SAMPLE_STEP: Final = timedelta(hours=25, minutes=7, seconds=1)


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduledWork:
    """What a schedule that isn't declared in code enqueues, and when."""

    definition: JobDefinition
    arguments: Mapping[str, Any]
    tenant: int
    queue: str | None
    expression: str
    timezone: str
    start_at: datetime | None
    end_at: datetime | None

    def find_similar(self, declared: list[Schedule]) -> list[Schedule]:
        """Return the schedules that enqueue the same job with the same arguments and tenant."""
        return [
            schedule
            for schedule in declared
            if (schedule.job_name, schedule.options.tenant) == (self.definition.name, self.tenant)
            and self._has_arguments(decode_payload(schedule.payload))
        ]

    def is_covered_by(self, similar: Schedule) -> bool:
        """Return whether a similar schedule also has the same queue and times, from now on.

        Raises:
            InvalidSchedule: this work's expression or time zone is invalid.
        """
        options = similar.options
        default = get_settings().default_queue
        if (self.queue or self.definition.queue or default) != (options.queue or default):
            return False
        zone = options.timezone or settings.TIME_ZONE
        times = read_schedule_times(
            stored_expression(options), zone, options.start_at, options.end_at
        )
        timetable = read_timetable(self.expression, self.timezone)
        return self._is_within(times) and _has_same_times(timetable, times.timetable)

    def _is_within(self, times: ScheduleTimes) -> bool:
        """Return whether the start and end of ``times`` cover all of this work's future."""
        now = datetime.now(UTC)
        if times.start_at and times.start_at > max(now, self.start_at or now):
            return False
        return times.end_at is None or (self.end_at is not None and self.end_at <= times.end_at)

    def _has_arguments(self, other: Mapping[str, Any]) -> bool:
        """Return whether ``other`` equals this work's arguments, once defaults are filled in."""
        parameters = self.definition.call_signature.parameters.values()
        defaults = {
            parameter.name: parameter.default
            for parameter in parameters
            if parameter.default is not parameter.empty
        }
        by_name = self.definition.by_name
        return defaults | by_name(self.arguments) == defaults | by_name(other)


def list_declared(job_name: str) -> list[Schedule]:
    """Return the schedules that the code declares for a job."""
    return [schedule for schedule in registry.schedules if schedule.job_name == job_name]


@lru_cache(maxsize=256)
def _has_same_times(stored: Timetable, declared: Timetable) -> bool:
    """Return whether two timetables give the same times, or just the same interval."""
    now = datetime.now(UTC)
    instants = [now + number * _SAMPLE_STEP for number in range(_SAMPLES)]
    interval = read_interval(stored.expression)
    if interval and _names_no_time_of_day(declared):
        # Compare only how often they run. The stored interval may have come from Celery beat,
        # which counts it from the last run, so its start is arbitrary.
        return all(_has_period(declared, interval.every, instant) for instant in instants)
    return all(stored.next(instant).at == declared.next(instant).at for instant in instants)


def _has_period(timetable: Timetable, every: timedelta, after: datetime) -> bool:
    """Return whether a timetable runs within ``every`` of ``after``, and again ``every`` later."""
    first = timetable.next(after).at
    return first - after <= every and timetable.next(first).at - first == every


def _names_no_time_of_day(timetable: Timetable) -> bool:
    """Return whether a timetable says how often to run, but names no time of day."""
    if isinstance(timetable, CronTimetable):
        return timetable.is_hourly
    interval = read_interval(timetable.expression)
    return interval is not None and interval.start_at is None
