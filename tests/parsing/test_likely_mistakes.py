"""Input that is probably a mistake gets a warning, or an error that says what to write."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from django.db.models import TextChoices

from django_pgjobs import ScheduleOptions
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.arguments.typed_text import read_argument
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.parsing import ParseError
from django_pgjobs.parsing.durations import find_capital_m
from django_pgjobs.parsing.suggestions import find_misspelled, nearest
from django_pgjobs.worker.options import parse_queues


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
        ("ALERT_EMAILS", "a@example.com # ops"),
        ("ALERT_WEBHOOK_URL", "https://example.com/a,https://example.com/b"),
    ],
)
def test_an_alert_target_that_cannot_work_gets_a_warning(settings, caplog, key, value):
    settings.PGJOBS = {key: value}

    get_settings()

    assert key in caplog.text


@pytest.mark.parametrize("address", ["Team #1 <a@example.com>", "a#b@example.com (ops #1)"])
def test_a_number_sign_is_not_always_a_comment(settings, caplog, address):
    settings.PGJOBS = {"ALERT_EMAILS": [address]}

    get_settings()

    assert not caplog.text


@pytest.mark.parametrize(("limit", "warns"), [("512", True), ("512 MB", False)])
def test_a_memory_limit_without_its_unit_gets_a_warning(settings, caplog, limit, warns):
    settings.PGJOBS = {"PROCESS_MAX_MEMORY_BYTES": limit}

    get_settings()

    assert ("PROCESS_MAX_MEMORY_BYTES" in caplog.text) is warns


@pytest.mark.parametrize("microsecond", [0, 1234])
def test_a_start_that_was_read_from_the_clock_gets_a_warning(declare, caplog, microsecond):
    @declare(every="2w", start_at=datetime(2027, 1, 4, 9, 0, 0, microsecond, UTC))
    def digest() -> None: ...

    assert ("start_at" in caplog.text) is bool(microsecond)


def test_the_error_for_a_wildcard_says_how_to_serve_all_queues():
    with pytest.raises(ValueError, match="omit --queues"):
        parse_queues("*")


def test_the_options_of_other_queues_lead_to_ours():
    ours = {"countdown": "delay", "eta": "at", "run_after": "at", "headers": "meta"}
    ours |= {"dont_autoretry_for": "discard_on", "rate_limit": "limits"}
    ours |= {"time_limit": "timeout", "soft_time_limit": "timeout"}

    assert {name: nearest(name, ours.values()) for name in ours} == ours
    assert nearest("countdown", ["queue"]) is None


@pytest.mark.parametrize("find", [nearest, find_misspelled])
def test_a_suggestion_ignores_case_and_keeps_the_known_spelling(find):
    assert find("APROVAL", ["other", "APPROVal"]) == "APPROVal"


@pytest.mark.parametrize("name", ["approval-1", "approval-2", "removal-1"])
def test_a_known_or_distinct_name_is_no_typo(name):
    assert find_misspelled(name, ["approval-1"]) is None
