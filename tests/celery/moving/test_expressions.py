"""Converting Celery's crontabs to cron expressions."""

from __future__ import annotations

from datetime import UTC, datetime
from itertools import islice
from types import SimpleNamespace

import pytest

from django_pgjobs.celery.moving.periodic_tasks import to_cron_expression
from django_pgjobs.cron.timetables import read_timetable
from django_pgjobs.exceptions import InvalidSchedule

START = datetime(2026, 1, 1, tzinfo=UTC)


def crontab(**fields):
    every = {
        "minute": range(60),
        "hour": range(24),
        "day_of_month": range(1, 32),
        "month_of_year": range(1, 13),
        "day_of_week": range(7),
    }
    return SimpleNamespace(**{name: set(values) for name, values in (every | fields).items()})


@pytest.mark.parametrize(
    ("fields", "expression"),
    [
        ({}, "* * * * *"),
        ({"minute": {0}, "hour": {6}}, "0 6 * * *"),
        ({"minute": range(0, 60, 5)}, "*/5 * * * *"),
        ({"minute": {0, 30}, "hour": {22, 23, 0, 1}}, "0,30 0-1,22-23 * * *"),
        ({"minute": {7}, "hour": {1}, "day_of_month": {1, 15}}, "7 1 1,15 * *"),
        ({"minute": {7}, "hour": {1}, "day_of_week": range(1, 6)}, "7 1 * * 1-5"),
        ({"minute": {7}, "hour": {1}, "month_of_year": {1, 4, 7, 10}}, "7 1 * */3 *"),
    ],
)
def test_a_crontab_has_an_expression(fields, expression):
    assert to_cron_expression(crontab(**fields)) == expression


def test_both_days_have_to_match():
    monday_of_first_or_last_week = crontab(
        minute={0}, hour={6}, day_of_month=[*range(1, 8), 29, 30, 31], day_of_week={1}
    )

    expression = to_cron_expression(monday_of_first_or_last_week)

    slots = islice(read_timetable(expression, "UTC").slots(START), 4)
    assert [f"{slot.at:%a %d %b}" for slot in slots] == [
        "Mon 05 Jan",
        "Mon 02 Feb",
        "Mon 02 Mar",
        "Mon 30 Mar",
    ]


def test_days_that_cron_cannot_express_are_rejected():
    with pytest.raises(InvalidSchedule, match=r"month \(13\).*week \(5\)"):
        to_cron_expression(crontab(day_of_month={13}, day_of_week={5}))
