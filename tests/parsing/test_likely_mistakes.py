"""Input that is probably a mistake gets a warning, or an error that says what to write."""

from __future__ import annotations

from datetime import datetime

import pytest
from django.db.models import TextChoices

from django_pgjobs import ScheduleOptions
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.arguments.typed_text import read_argument
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.parsing import ParseError
from django_pgjobs.parsing.durations import find_capital_m


class Speed(TextChoices):
    FAST = "x", "Express delivery"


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


def test_the_error_for_a_label_names_its_value():
    def ship(speed: Speed):
        pass

    with pytest.raises(ParseError, match=r"label.*'x'"):
        read_argument(ship, "speed", "express delivery")


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("ALERT_EMAILS", "mailto:a@example.com"),
        ("ALERT_WEBHOOK_URL", "https://example.com/a,https://example.com/b"),
    ],
)
def test_an_alert_target_that_cannot_work_gets_a_warning(settings, caplog, key, value):
    settings.PGJOBS = {key: value}

    get_settings()

    assert key in caplog.text
