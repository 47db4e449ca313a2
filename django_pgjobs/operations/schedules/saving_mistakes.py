"""Notice calls of ``put_schedule()`` that are probably a mistake.

A call that leaves out the tenant can overwrite another customer's schedule with the same name. One
with ``start_at=now()`` loses its first run, because that time has passed when the row is saved.
"""

from __future__ import annotations

import warnings
from datetime import UTC, datetime
from typing import Final

from django.conf import settings

from ...cron.timetables import IntervalTimetable, read_timetable
from ...definitions.schedules.declaration import Schedule, stored_expression
from ...exceptions import InvalidSchedule
from ...policies import ON_TIME
from ...producer.tenants import default_tenant

#: Points a warning at the caller of the public ``put_schedule()``.
_STACK_LEVEL: Final = 4


def check_current_tenant(name: str) -> None:
    """Refuse a schedule that is saved without a tenant, if there is a current tenant."""
    try:
        tenant = default_tenant()
    except Exception:
        # The project's function may work only in a request, and this may be a deploy script.
        return
    if tenant:
        raise InvalidSchedule(
            f"There is a current tenant, but schedule {name!r} names none, so it would replace "
            "the schedule that another tenant saved with this name. Pass the tenant, or tenant=0 "
            "for a schedule that belongs to none."
        )


def warn_of_passed_start(schedule: Schedule) -> None:
    """Warn if an interval's first run has just passed. An older start only aligns later runs."""
    options = schedule.options
    now = datetime.now(UTC)
    if options.start_at is None:
        return
    timetable = read_timetable(stored_expression(options), options.timezone or settings.TIME_ZONE)
    if isinstance(timetable, IntervalTimetable) and now - ON_TIME < timetable.first <= now:
        warnings.warn(
            f"The start_at of schedule {schedule.name!r} has just passed, so its first run is one "
            "interval later. For a run at the start, pass a start_at that is a minute ahead.",
            RuntimeWarning,
            stacklevel=_STACK_LEVEL,
        )
