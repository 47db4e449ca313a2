"""In code, a schedule's dates have the absolute spellings that its form accepts."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from django_pgjobs import preview_schedule
from django_pgjobs.admin.schedules.forms import read_typed_date
from django_pgjobs.cron.dates import in_utc
from django_pgjobs.definitions.schedules.declaration import ScheduleOptions, stored_expression
from django_pgjobs.exceptions import InvalidSchedule

ZONE = "Europe/Vienna"


@pytest.mark.parametrize("name", ["start_at", "end_at"])
@pytest.mark.parametrize(
    "text",
    [
        *(" 2100-03-31 ", "2100-03-31 9:00", "2100-03-31T09:00:00.000Z", "31.3.2100", ""),
        *("March 31, 2100 3:30 pm", "2100-03-31 09:00 CEST", "2100-03-31 09:00 Asia/Tokyo"),
    ],
)
def test_code_reads_an_absolute_time_as_the_form_does(name, text):
    options = ScheduleOptions(cron=f"CRON_TZ={ZONE} 0 9 * * *", **{name: text})

    assert in_utc(getattr(options, name), ZONE) == read_typed_date(name, text, ZONE)


def test_an_interval_stores_its_start_in_the_usual_spelling():
    options = ScheduleOptions(every="2w", start_at="4 Jan 2100 9:00")

    assert stored_expression(options) == "@every 14d from 2100-01-04T09:00:00"


def test_a_preview_includes_the_whole_last_day():
    slots = preview_schedule("0 9 * * *", ZONE, start_at="1.1.2100", end_at="2 January 2100")

    assert [slot.at.day for slot in slots] == [1, 2]


@pytest.mark.parametrize("name", ["start_at", "end_at"])
@pytest.mark.parametrize(
    "text", ["now", "today", "tomorrow 9:00", "in 2 weeks", "2w", "01/02/2100", "2100-02-30"]
)
def test_a_relative_or_unclear_time_is_refused(name, text):
    with pytest.raises(InvalidSchedule, match=f"{name}.*{text}"):
        ScheduleOptions(cron="@daily", **{name: text})


@pytest.mark.parametrize(
    ("text", "instant"),
    [
        ("2100-03-28 02:30", datetime(2100, 3, 28, 1, 30, tzinfo=UTC)),
        ("2100-10-31 02:30", datetime(2100, 10, 31, 0, 30, tzinfo=UTC)),
    ],
)
def test_code_accepts_a_time_that_the_clocks_skip_or_repeat(text, instant):
    options = ScheduleOptions(cron="@daily", timezone=ZONE, end_at=text)

    assert in_utc(options.end_at, ZONE) == instant
