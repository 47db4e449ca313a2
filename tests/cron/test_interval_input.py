"""Intervals and their starts as people type them, and warnings about likely mistakes."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from django_pgjobs import ScheduleOptions
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.parsing.durations import find_capital_m


@pytest.mark.parametrize("options", [{"every": "41M"}, {"cron": "@every 42 M"}])
def test_a_capital_m_is_logged_once(options, caplog):
    for _ in range(2):
        ScheduleOptions(**options)

    assert caplog.text.count("not months") == 1


@pytest.mark.parametrize("text", ["1m", "1 Min", "PT1M", "1H 30M", "5MS", "0 9 * 1 MON"])
def test_other_minutes_get_no_warning(text):
    assert find_capital_m(text) is None


def test_start_at_is_read_like_the_start_in_an_expression():
    options = ScheduleOptions(every="2w", start_at="2027-01-04 09:00")

    assert options.start_at == datetime(2027, 1, 4, 9)
    with pytest.raises(InvalidSchedule, match="tomorrow"):
        ScheduleOptions(every="2w", start_at="tomorrow")


@pytest.mark.parametrize("microsecond", [0, 1234])
def test_a_start_that_was_read_from_the_clock_gets_a_warning(declare, caplog, microsecond):
    @declare(every="2w", start_at=datetime(2027, 1, 4, 9, 0, 0, microsecond, UTC))
    def digest() -> None: ...

    assert ("start_at" in caplog.text) is bool(microsecond)
