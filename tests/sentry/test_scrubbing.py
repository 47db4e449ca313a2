"""What is removed from the events of jobs with encrypted arguments, and what monitors get."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal

import pytest

pytest.importorskip("sentry_sdk")

from django_pgjobs import ScheduleOptions
from django_pgjobs.sentry.check_ins import config_of, slug_of
from django_pgjobs.sentry.scrubbing import scrub


@dataclass
class Card:
    number: str


@pytest.mark.parametrize(
    ("value", "text", "expected"),
    [
        ({"to": ["a b@x.de"]}, "GET /?to=a+b%40x.de", "GET /?to=[Filtered]"),
        (Card("4111"), "card 4111", "card [Filtered]"),
        (123, "cvc 123 of 51234", "cvc [Filtered] of 51234"),
        (Decimal("9.50"), "paid 9.50", "paid [Filtered]"),
        ("Jürgen\nM", '{"name": "J\\u00fcrgen\\nM"}', '{"name": "[Filtered]"}'),
        (b"secret", "got b'secret'", "got b'[Filtered]'"),
        ("", "nothing", "nothing"),
    ],
)
def test_arguments_are_replaced_in_every_form(value, text, expected):
    event = {"message": text, "spans": [{"description": text}], "contexts": {"own": {"a": text}}}

    scrub(event, [{"value": value}])

    assert event["message"] == event["spans"][0]["description"] == expected
    assert event["contexts"]["own"] == {"a": expected}


def test_an_object_that_shows_an_argument_is_replaced():
    event = {"extra": {"card": Card("4111"), "count": 2}}

    scrub(event, [{"number": "4111"}])

    assert event["extra"] == {"card": "Card(number=[Filtered])", "count": 2}


def test_long_names_get_distinct_slugs():
    slugs = {slug_of(f"{app}.{'x' * 60}") for app in ("shop", "blog")} | {slug_of("报告")}

    assert [0 < len(slug) <= 50 for slug in slugs] == [True] * 3


@pytest.mark.parametrize(
    ("options", "value"),
    [
        ({"cron": "@daily"}, "0 0 * * *"),
        ({"cron": "0 9 * * mon-fri"}, "0 9 * * mon-fri"),
        ({"cron": "0 9 L * *"}, None),
        ({"cron": "* * * * * */5"}, None),
        ({"every": timedelta(hours=2)}, 120),
        ({"every": timedelta(seconds=90)}, None),
    ],
)
def test_only_schedules_that_sentry_can_express_create_a_monitor(options, value):
    config = config_of(ScheduleOptions(**options))

    assert (config and config["schedule"]["value"]) == value
