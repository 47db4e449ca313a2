"""An ordinary form gives the same result as the clean one, and an ambiguous one is rejected."""

from __future__ import annotations

import json
import pickle
import random
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from email.utils import format_datetime
from functools import partial
from zoneinfo import ZoneInfo, available_timezones

import pytest
from django.utils import dateformat, translation
from django.utils.duration import duration_iso_string, duration_string

from django_pgjobs import parsing
from django_pgjobs.parsing import (
    ParseError,
    parse_boolean,
    parse_datetime,
    parse_decimal,
    parse_duration,
    parse_id,
    parse_ids,
    parse_integer,
    parse_json,
    parse_list,
    parse_size,
    parse_time_zone,
)

BERLIN = ZoneInfo("Europe/Berlin")
NOW = datetime(2027, 2, 28, 2, tzinfo=UTC)
HOUR = timedelta(hours=1)

since = partial(parse_datetime, direction="past", zone=BERLIN, now=NOW)
until = partial(parse_datetime, direction="future", zone=BERLIN, now=NOW)


@pytest.fixture
def rng():
    return random.Random(31)


@pytest.mark.parametrize(
    ("read", "meant", "forms"),
    [
        (parse_duration, HOUR / 12, [300, 300.0, "300", "5 min", "5 mins", "5M", " 5\xa0Min.\n"]),
        (parse_duration, 1.5 * HOUR, ["1h30m", "1,5 Std", "1:30:00", "an hour and 30 minutes"]),
        (parse_duration, 168 * HOUR, ["1w", "P1W", "7 days", "7 00:00:00", '"6d, 24h"']),
        (
            since,
            NOW - HOUR,
            ["1h", "-1h", "1 hour ago", "now - 60m", "today 2:00", "Today at 2am"],
        ),
        (until, NOW + HOUR, ["1h", "+1h", "in 1 hour", "an hour from now", "PT1H"]),
        (since, NOW + HOUR, ["in 1h"]),
        (since, NOW - 3 * HOUR, ["2027-02-28", "20270228", "2027-W08-7", date(2027, 2, 28)]),
        (since, NOW, ["now", "2027-2-28 3:00", "2027-02-28t02:00z", "2027-02-28 02:00 UTC"]),
        (since, NOW, ["28.02.2027, 03:00", "Feb. 28, 2027, 3 a.m.", "2027/02/28 03:00 CET"]),
        (since, NOW, ["2027-02-28 11:00 asia/tokyo", "2027-02-28 02:00:00,000+00"]),
        (since, datetime(2027, 10, 31, 1, 30, tzinfo=UTC), ["2027-10-31 02:30+01:00"]),
        (parse_time_zone, ZoneInfo("UTC"), ["utc", "Z", UTC, ZoneInfo("UTC")]),
        (parse_id, 1317, ["#1317", "1317,", "1,317", "job 1317", "id=1317", "ID:1317", "(1317)"]),
        (parse_ids, [1317, 1316], ["1317,1316", "#1317 #1316", "[1317, 1316]", ["1317,", 1316]]),
        (parse_ids, [101, 102], ["101,102", "job 101; job 102", "101\n102\n101"]),
        (
            parse_list,
            ["a", "b"],
            ["a,b", " a , b,", ["a", "b,"], "['a', 'b']", '"a,b"', '"a","b"'],
        ),
        (parse_size, 2**31, [2**31, "2147483648", "2GB", "2 GiB", "2g", "2Gi", "2048 MB"]),
        (parse_integer, 10**6, ["1_000_000", "1,000,000", "1e6", 1e6, "+01000000"]),
        (parse_decimal, Decimal("0.5"), [".5", "0,5", "0,500", 0.5]),
        (parse_json, {"days": 7}, ["{'days': 7}", '{"days": 7,}', "{\u201cdays\u201d: 7}"]),
        (parse_json, ["None, ]", "it's \u201cx\u201d"], ['["None, ]", "it\'s \u201cx\u201d"]']),
    ],
)
def test_ordinary_forms_are_read(read, meant, forms):
    assert [read(form) for form in forms] == [meant] * len(forms)


@pytest.mark.parametrize(
    ("read", "cause", "forms"),
    [
        (parse_duration, "ambiguous", ["1:30", "0:30", "1 day, 2:30", "1,000 ms", "1.000 ms"]),
        (parse_duration, "months", ["1 month", "2y", "P1M"]),
        (parse_duration, "unit", ["1h 30", "1 000", "", "h", "PT", "1h -5m", True, None, b"1"]),
        (parse_duration, "Unix time", [1_800_000_000.5, "1800000000"]),
        (parse_duration, "number|long", [float("nan"), float("inf"), 1e99, 10**5000]),
        (since, "time of day", ["2027-02-28 03.30", "2027-02-28+01:00", "2027-02-28 13:00 pm"]),
        (since, "skip", ["2027-03-28 02:30", datetime(2027, 3, 28, 2, 30)]),
        (since, r"twice.*\+0200.*\+0100", ["2027-10-31 02:30"]),
        (since, "ambiguous", ["02/03/2027", "02-03-2027", "2.3.27"]),
        (since, "not exist", ["2027-02-30", "Mon, 28 Feb 2027"]),
        (since, "offset", ["2027-02-28 03:00 CEST", "2027-02-28 03:00 EST", "today 3:00 or so"]),
        (since, "no date", ["03:00", "3pm"]),
        (since, "not a date", ["60", "1800000000", "soon", "", 60]),
        (since, "range", ["99999999 days"]),
        (parse_datetime, "direction", ["1h", "in 1h ago"]),
        (parse_time_zone, "mean 'Europe/Berlin'", ["Berlin", "Europe/Berln"]),
        (parse_time_zone, "IANA", ["UTC+2", "CEST", "", "Europe", None]),
        (
            parse_id,
            "not an id",
            [0, "-1", True, 1.0, 2**63, "1 2", "101,102", "9" * 5000, "2\xb2"],
        ),
        (parse_ids, "ambiguous", ["1,317", "#12,345,678"]),
        (parse_ids, "not an id", ["1-5", "1.317", "1, x"]),
        (parse_list, "list", [7, [7], b"a"]),
        (parse_size, "size|whole", ["-1", "2 GBit", "1.5", True]),
        (parse_boolean, "neither", ["maybe", "", 2, None]),
        (parse_json, "line 2, column 1", ['{"a": 1\n"b": 2}', "['a'\n'b']"]),
        (parse_json, "twice|number|range", ['{"a": 1, "a": 2}', "[NaN]", "9" * 5000]),
    ],
)
def test_doubtful_forms_are_rejected_with_the_cause(read, cause, forms):
    for form in forms:
        with pytest.raises(ParseError, match=cause):
            read(form)


def test_durations_come_back_from_each_format(rng):
    units = {"weeks": "w wk weeks", "days": "d day", "hours": "h hrs", "minutes": "m mins"}
    units |= {"seconds": "s sec", "milliseconds": "ms"}
    for _ in range(300):
        parts = {unit: rng.randrange(999) for unit in rng.sample(list(units), rng.randint(1, 4))}
        words = [
            f"{number}{rng.choice(['', ' '])}{rng.choice(units[unit].split())}"
            for unit, number in parts.items()
        ]
        text = rng.choice([str.upper, str])(rng.choice(["", " ", ", ", " and "]).join(words))
        assert parse_duration(text) == timedelta(**parts), text
        value = timedelta(**parts) * rng.choice([1, -1])
        for write in (str, duration_string, duration_iso_string, timedelta.total_seconds):
            assert parse_duration(write(value)) == value


@pytest.mark.slow
def test_times_come_back_unless_the_clocks_repeat_them(rng):
    change = datetime(2027, 10, 31, 1, tzinfo=UTC)
    for _ in range(300):
        instant = change + timedelta(minutes=rng.randint(-100, 100) * rng.choice([1, 9_001]))
        local = instant.astimezone(BERLIN)
        for text in (str(local), instant.isoformat(), format_datetime(local), f"{local:%F %R %Z}"):
            assert since(text).astimezone(UTC) == instant, text
        with translation.override("en"):
            shown = dateformat.format(local, "N j, Y, P")
        for text in (f"{local:%F %R}", f"{local:%d.%m.%Y %R}", shown):
            if change - HOUR <= instant < change + HOUR:
                with pytest.raises(ParseError, match="twice"):
                    since(text)
            else:
                assert since(text) == instant, text


def test_time_zones_are_found_in_any_case(rng):
    for name in rng.sample(sorted(available_timezones()), 100):
        text = rng.choice([str.upper, str.lower])(name).replace("_", rng.choice("_ "))
        assert parse_time_zone(f" {text}\n").key.lower() == name.lower()


def test_ids_and_names_come_back_from_each_kind_of_list(rng):
    for _ in range(300):
        ids = rng.sample(range(1_000, 2**62), rng.randint(1, 5))
        labeled = [rng.choice(["", "#", "job ", "id=", "ID: ", "job #"]) + str(one) for one in ids]
        separator = rng.choice([",", ", ", " ,", "\n", ",\r\n"])
        assert [parse_id(one) for one in labeled] == parse_ids(separator.join(labeled)) == ids
        names = [f"shop:{one} eu" for one in ids]
        for form in (separator.join(names) + separator, repr(names), json.dumps(names), names):
            assert parse_list(form) == names


def test_sizes_numbers_and_booleans_come_back(rng):
    for _ in range(300):
        number, power = rng.randrange(10**9), rng.randrange(4)
        case = rng.choice([str.upper, str.lower, str.title])
        unit = "kmgt"[power] + rng.choice(["", "b", "i", "ib"])
        assert parse_size(case(f"{number} {unit}")) == number << 10 * (power + 1)
        assert parse_integer(f"{number:_}") == parse_integer(f"{number:012}") == number
        assert parse_decimal(f"{number:,}.25") == parse_decimal(f"{number},25") == number + 0.25
        words = rng.choice([("false", "true"), ("no", "yes"), ("off", "on"), ("0", "1")])
        assert [parse_boolean(f" {case(word)}\n") for word in words] == [False, True]


def test_json_and_python_literals_give_the_same_value(rng):
    pieces = ["'", '"', "\\", ",", "]", "True", "\n", "\u201c", "a"]
    for _ in range(300):
        text = "".join(rng.choices(pieces, k=rng.randrange(6)))
        value = {text: [text, None, True, rng.random(), {"a": []}]}
        assert (
            parse_json(repr(value)) == parse_json(json.dumps(value, ensure_ascii=False)) == value
        )


@pytest.mark.parametrize("name", [name for name in parsing.__all__ if name.startswith("parse_")])
def test_random_text_raises_nothing_but_a_short_parse_error(name, rng):
    pieces = [*"019 -+:.,/#TPZhme'\"[]{\0\ud800\xb2\u0663", "2027-02-28", "0001-01-01", "today"]
    pieces += ["9999-12-31", " 23:59", "e999", " ago", "in ", "Feb ", "9" * 50, "x" * 5_000]
    for _ in range(100 if name == "parse_time_zone" else 1_500):
        text = "".join(rng.choices(pieces, k=rng.randrange(6)))
        error = None
        try:
            getattr(parsing, name)(text)
        except ParseError as caught:
            error = caught
        assert len(str(error)) < 400


def test_an_error_survives_pickling():
    with pytest.raises(ParseError) as caught:
        parse_size("50%")

    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)  # noqa: S301
