"""Schedule previews, with notes about DST changes."""

from __future__ import annotations

import re
from datetime import UTC, datetime

import pytest

from django_pgjobs.cron.previews import preview
from django_pgjobs.exceptions import InvalidSchedule


def shown(expression, zone, after, count):
    slots = preview(expression, zone, count=count, after=datetime.fromisoformat(after))
    return [(f"{slot.at:%Y-%m-%d %H:%M:%S %z}", slot.note) for slot in slots]


def test_ordinary_days_have_no_notes():
    assert shown("@daily", "Asia/Tokyo", "2026-01-01T00:00Z", 2) == [
        ("2026-01-02 00:00:00 +0900", ""),
        ("2026-01-03 00:00:00 +0900", ""),
    ]


def test_a_skipped_time_is_noted():
    (skipped, note), after = shown("30 2 * * *", "America/New_York", "2026-03-07T12:00Z", 2)

    assert (skipped, after) == ("2026-03-08 03:00:00 -0400", ("2026-03-09 02:30:00 -0400", ""))
    assert re.search(r"02:30 .*skipped", note)


def test_a_repeated_time_is_noted():
    ((at, note),) = shown("30 1 * * * 15", "America/New_York", "2026-10-31T12:00Z", 1)

    assert at == "2026-11-01 01:30:15 -0400"
    assert re.search(r"01:30:15 .*only the first", note)


def test_both_occurrences_in_an_hourly_schedule_are_noted():
    first, second, after = shown("30 * * * *", "Europe/Berlin", "2026-10-25T00:00Z", 3)

    assert (first[0], second[0]) == ("2026-10-25 02:30:00 +0200", "2026-10-25 02:30:00 +0100")
    assert re.search(r"02:30 .*is the first", first[1])
    assert re.search(r"02:30 .*is the second", second[1])
    assert after == ("2026-10-25 03:30:00 +0100", "")


def test_the_preview_starts_now_by_default():
    (slot,) = preview("* * * * *", "UTC", count=1)

    assert 0 < (slot.at - datetime.now(UTC)).total_seconds() <= 60


def test_an_expression_that_is_never_due_is_rejected():
    with pytest.raises(InvalidSchedule):
        preview("0 0 30 2 *", "UTC")


def test_the_time_zone_defaults_to_that_of_the_project(settings):
    settings.TIME_ZONE = "Asia/Tokyo"

    assert shown("@daily", None, "2026-01-01T00:00Z", 1) == [("2026-01-02 00:00:00 +0900", "")]


def test_the_instant_when_clocks_go_back_is_the_second_occurrence():
    ((_, note),) = shown("0 * * * *", "Europe/Berlin", "2026-10-25T00:30Z", 1)

    assert re.search(r"02:00 .*is the second", note)


def test_the_zone_in_the_expression_applies():
    assert shown("TZ=Asia/Tokyo @daily", None, "2026-01-01T00:00Z", 1) == [
        ("2026-01-02 00:00:00 +0900", "")
    ]
