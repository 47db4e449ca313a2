"""Alert on overdue schedules: send a signal for each that has not fired in time."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

import psycopg

from ... import signals
from ...policies import ON_TIME
from ...store.schedules import LateSchedule, list_late_schedules
from ..service import Report


@dataclass(slots=True, kw_only=True)
class ScheduleWatch:
    """Sends ``schedule_late`` once for each scheduled time that is a minute overdue.

    It is separate from the scheduler, so that it still reports when the scheduler fails or another
    session has locked a schedule's row. When maintenance resumes after an outage, it reports the
    overdue schedules before they fire. During the outage, ``manage.py pgjobs_health`` does.
    """

    interval: timedelta = timedelta(seconds=30)
    name: str = "schedule watch"
    _reported: set[tuple[int, datetime]] = field(default_factory=set, init=False)

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Report schedules that have become late since the last run."""
        late = list_late_schedules(connection, late_after=ON_TIME, limit=batch_size)
        new = [schedule for schedule in late if _key(schedule) not in self._reported]
        for schedule in new:
            signals.schedule_late.send_robust(ScheduleWatch, schedule=schedule)
        self._reported = {_key(schedule) for schedule in late}
        return Report(touched=[schedule.name for schedule in new])


def _key(schedule: LateSchedule) -> tuple[int, datetime]:
    return schedule.id, schedule.due_at
