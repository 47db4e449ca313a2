"""Alert on overdue schedules: send a signal for each that has not fired in time."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any

import psycopg

from ... import signals
from ...cron.dates import read_schedule_times
from ...cron.policies import NEVER, ON_TIME
from ...exceptions import InvalidSchedule
from ...store.schedules import (
    LateSchedule,
    UnplannedSchedule,
    list_late_schedules,
    list_unplanned_schedules,
)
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
        late = _list_overdue(connection, batch_size)
        newly_late = [schedule for schedule in late if _key(schedule) not in self._reported]
        for schedule in newly_late:
            signals.schedule_late.send_robust(ScheduleWatch, schedule=schedule)
        self._reported = {_key(schedule) for schedule in late}
        return Report(touched=[schedule.name for schedule in newly_late])


def _list_overdue(connection: psycopg.Connection[Any], limit: int) -> list[LateSchedule]:
    """Return the schedules that have missed a scheduled time, or cannot fire."""
    listed = list_late_schedules(connection, late_after=ON_TIME, limit=limit)
    late = {schedule.id: schedule for schedule in listed}
    # A schedule is *unplanned* until the scheduler has seen it, and is listed as due since it was
    # created. Compute its real first time instead.
    ids = [schedule.id for schedule in listed if not schedule.problem]
    if not ids:
        return listed
    for unplanned in list_unplanned_schedules(connection, ids):
        due_at = _first_due_at(unplanned)
        late_by = unplanned.now - due_at
        if late_by > ON_TIME:
            late[unplanned.id] = replace(late[unplanned.id], due_at=due_at, late_by=late_by)
        else:
            del late[unplanned.id]
    return list(late.values())


def _first_due_at(schedule: UnplannedSchedule) -> datetime:
    try:
        times = read_schedule_times(
            schedule.cron_expression, schedule.timezone, schedule.start_at, schedule.end_at
        )
        first = times.next(schedule.handled_until)
    except InvalidSchedule:
        # It will never fire, so it stays on the list.
        return schedule.handled_until
    return first.at if first else NEVER


def _key(schedule: LateSchedule) -> tuple[int, datetime]:
    return schedule.id, schedule.due_at
