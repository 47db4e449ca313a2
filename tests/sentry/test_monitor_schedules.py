"""Sentry reads a monitor's schedule with cronsim, and must expect a run when we start one."""

from __future__ import annotations

from datetime import UTC, datetime
from itertools import islice, product

import pytest

pytest.importorskip("sentry_sdk")
pytest.importorskip("cronsim")

from cronsim import CronSim

from django_pgjobs import ScheduleOptions
from django_pgjobs.cron.timetables import read_timetable
from django_pgjobs.sentry.check_ins import build_monitor_config

START = datetime(2027, 1, 1, 0, 0, 30, tzinfo=UTC)

DAYS = ["*", "1", "1-31", "25-5", "2/3", "1-31/2", "1-15/7,20"]
WEEKDAYS = ["*", "7", "sat-sun", "mon-sun", "0-7", "7-2", "5-7", "1/2", "1-5/2", "fri-mon/2"]
LINES = [
    *(f"0 0 {day} * {weekday}" for day, weekday in product(DAYS, WEEKDAYS)),
    *("50-10 22-6 * nov-feb *", "5/20 22-4/3 * * *", "0 9-9 * 2/3 *", "*/7 */5 * */5 *"),
    *("0 0 */2 * *", "0 0 * * */2", "0 0 * * MON,Sat-Sun"),
]


def sent(cron):
    return build_monitor_config(ScheduleOptions(cron=cron))["schedule"]["value"]


def test_sentry_expects_the_times_that_we_fire():
    def differs(line):
        ours = (slot.at for slot in read_timetable(line, "UTC").slots(START))
        return list(islice(ours, 40)) != list(islice(CronSim(sent(line), START), 40))

    assert list(filter(differs, LINES)) == []


@pytest.mark.parametrize("line", ["*/5 9-17 * * mon-fri", "0 0 1,15 */3 *"])
def test_an_ordinary_line_is_sent_as_it_was_written(line):
    assert sent(line) == line
