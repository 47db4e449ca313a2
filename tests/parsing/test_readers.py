"""An ordinary form gives the same result as the clean one, and an ambiguous one is rejected."""

from __future__ import annotations

import json
import pickle
import random
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from zoneinfo import ZoneInfo, available_timezones

import pytest
import time_machine
from django.utils import dateformat, timezone, translation
from django.utils.duration import duration_iso_string, duration_string

from django_pgjobs import parsing
from django_pgjobs.parsing import (
    ParseError,
    from_project_time,
    parse_boolean,
    parse_date,
    parse_datetime,
    parse_decimal,
    parse_duration,
    parse_id,
    parse_ids,
    parse_integer,
    parse_json,
    parse_list,
    parse_size,
    parse_time,
    parse_time_zone,
)

pytestmark = pytest.mark.quick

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
        (parse_duration, HOUR / 12, [300, 300.0, "300", "5 min", "5 mins", "5M", " 5\xa0Min\n"]),
        (parse_duration, 1.5 * HOUR, ["1h30m", "1,5 h", "1:30:00", "1 hour 30 minutes"]),
        (parse_duration, 168 * HOUR, ["1w", "P7D", "7 days", "7 00:00:00", '"6d, 24h"']),
        (since, NOW - HOUR, ["1h", "-1h", "1 hour ago", "today 2:00", "Today 2am"]),
        (until, NOW + HOUR, ["1h", "+1h", "in 1 hour", "PT1H"]),
        (since, NOW + HOUR, ["in 1h"]),
        (since, NOW - 3 * HOUR, ["2027-02-28", "20270228", "2027-W08-7", date(2027, 2, 28)]),
        (since, NOW, ["now", "2027-2-28 3:00", "2027-02-28t02:00z", "2027-02-28 02:00 UTC"]),
        (since, NOW, ["28.02.2027, 03:00", "Feb. 28, 2027, 3 a.m.", "2027-02-28 03:00 CET"]),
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
        (parse_json, [False, "a", "b"], ["\ufeff[False,\xa0\u2018a\u2019, \u201eb\u201c, ]"]),
        (partial(parse_json, parse_float=Decimal), Decimal("0.1"), ["0.1"]),
        (parse_duration, -HOUR, ["-3600", "\u22121h", "-1:00:00", "-1 days +23:00:00"]),
        (parse_duration, 1.5 * HOUR, [Decimal(5400), "5.4e3", "PT1,5H"]),
        (parse_duration, timedelta(seconds=1.001), [1.001, "1.001 s", "0:00:01,001", 1.0009999]),
        (parse_duration, timedelta(seconds=18e8), ["1800000000 s"]),
        (parse_duration, timedelta(seconds=3e9), [3e9]),
        (since, NOW - 24 * HOUR, ["yesterday 3:00", "1 day ago"]),
        (since, NOW + 24 * HOUR, ["tomorrow 3:00", "in 1d"]),
        (until, NOW - HOUR, ["1h ago"]),
        (since, NOW, [NOW, datetime(2027, 2, 28, 3), "20270228T030000"]),
        (since, NOW, ["28 Feb 2027 02:00:00 GMT", "February 28, 2027 3am cet"]),
        (since, NOW, ["2027-02-27 22:30-03:30", "2027-02-28 02:00:30+00:00:30"]),
        (since, NOW, ["today 11:00+09:00[Asia/Tokyo]"]),
        (partial(since, now=NOW - 3 * HOUR), NOW, ["today 3:00"]),
        (parse_date, date(2027, 2, 28), ["2027-02-28", "28.2.2027", date(2027, 2, 28)]),
        (parse_time, time(0), ["12am", "0:00", time(0)]),
        (parse_time, time(12), ["12 pm"]),
        (parse_time, time(13, 2, 3, 500_000), ["1:02:03.5 PM", "13:02:03,5000009"]),
        (parse_time, time(2, tzinfo=UTC), ["02:00Z", "03:00+01:00"]),
        (parse_id, 1, [1, "pk=1.", "job_id: 1", "job #1"]),
        (parse_id, 2**63 - 1, [2**63 - 1]),
        (parse_list, [], [None, "", " , ", "[]"]),
        (partial(parse_list, spaces=True), ["a", "b", "c"], ["a b,c", ["a", "b\tc"]]),
        (parse_size, 1536, [1536.0, "1.5 kB", "1536 B", "1536 bytes", "\uff11536"]),
        (parse_integer, 7, ["'7'", "\u201c7\u201d", "\u20187\u2019", "\ufeff7\u200b", Decimal(7)]),
        (parse_decimal, Decimal("0.1"), [0.1, "1e-1"]),
        (parse_boolean, True, [True, 1, "t", "Y", "ok"]),
        (parse_boolean, False, [False, 0, "f", "N"]),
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
        (parse_duration, "unit", ["an hour", "1 Std", "1h and 5m", "P", "1 0:1:2:3"]),
        (since, "not a date", ["now - 1h", "2027/02/28", "Sun, 28 Feb 2027"]),
        (since, "time of day", ["today noon", "today at 3:00"]),
        (since, "offset", ["today 11:00 UTC+9", "today 11:00 +0900 JST"]),
        (parse_duration, "Unix time", [1_800_000_000.5, "1800000000"]),
        (parse_duration, "number|long", [float("nan"), float("inf"), 1e99, 10**5000]),
        (since, "time of day", ["2027-02-28 03.30", "2027-02-28+01:00", "2027-02-28 13:00 pm"]),
        (since, "skip", ["2027-03-28 02:30", datetime(2027, 3, 28, 2, 30)]),
        (since, r"twice.*\+0200.*\+0100", ["2027-10-31 02:30"]),
        (since, "ambiguous", ["02/03/2027", "02-03-2027", "2.3.27"]),
        (since, "not exist", ["2027-02-30"]),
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
        (parse_json, "line 1", ["[,]", "{,}"]),
        (parse_json, "'b'", ['{"a": 1, "b": 2, "b": 3}']),
        (parse_duration, "Unix time", [1_600_000_000, 2_999_999_999]),
        (parse_date, "not a date", ["2027-02-28 03:00", NOW, "soon"]),
        (parse_time, "time of day", ["0:30 am", "24:00", "03:00 CET", "03:00+24:00"]),
        (parse_list, "list", [{"a": 1}]),
        (parse_ids, "not an id", [0, b"1"]),
        (parse_integer, "ambiguous.*1000", ["1,000", "1.000"]),
        (parse_decimal, r"ambiguous.*1500.*1\.5", ["1,500"]),
        (parse_decimal, "not a number", [True, float("inf"), Decimal("NaN")]),
    ],
)
def test_doubtful_forms_are_rejected_with_the_cause(read, cause, forms):
    for form in forms:
        with pytest.raises(ParseError, match=cause):
            read(form)


def test_durations_come_back_from_each_format(rng):
    units = {"weeks": "w weeks", "days": "d day", "hours": "h hrs", "minutes": "m mins"}
    units |= {"seconds": "s sec", "milliseconds": "ms"}
    for _ in range(300):
        parts = {unit: rng.randrange(999) for unit in rng.sample(list(units), rng.randint(1, 4))}
        words = [
            f"{number}{rng.choice(['', ' '])}{rng.choice(units[unit].split())}"
            for unit, number in parts.items()
        ]
        text = rng.choice([str.upper, str])(rng.choice(["", " ", ", "]).join(words))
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
        for text in (str(local), instant.isoformat(), f"{local:%F %R %Z}"):
            assert since(text).astimezone(UTC) == instant, text
        with translation.override("en"):
            shown = dateformat.format(local, "N j, Y, g:i a")
        for text in (f"{local:%F %R}", f"{local:%d.%m.%Y %R}", shown):
            if change - HOUR <= instant < change + HOUR:
                with pytest.raises(ParseError, match="twice"):
                    since(text)
            else:
                assert since(text) == instant, text


def test_a_unit_has_its_usual_abbreviations():
    units = {
        "weeks": "w week",
        "days": "d day",
        "hours": "h hr hrs hour",
        "minutes": "m min mins minute",
        "seconds": "s sec secs second",
        "milliseconds": "ms millisecond",
        "microseconds": "us microsecond",
    }
    for unit, names in units.items():
        for name in (unit, *names.split()):
            assert parse_duration(f"2 {name}") == timedelta(**{unit: 2})


def test_each_month_is_read_by_its_name():
    for month in range(1, 13):
        instant = NOW.replace(month=month)
        assert since(f"{instant:%B %d, %Y %R} UTC") == instant


def test_times_around_a_clock_change_get_the_right_offset():
    assert since("2027-10-31 02:30 CEST").utcoffset() == 2 * HOUR
    assert since("2027-10-31 02:30 CET").utcoffset() == HOUR
    assert until("24h", now=since("2027-10-30 12:00")) == since("2027-10-31 11:00")
    assert str(since("2018-11-04", zone=ZoneInfo("America/Sao_Paulo"))).endswith("01:00:00-02:00")


def test_the_current_time_zone_is_the_default():
    with timezone.override("America/New_York"), time_machine.travel(NOW, tick=False):
        assert parse_datetime("today 21:00") == NOW
        assert parse_date("today") == date(2027, 2, 27)


def test_without_use_tz_only_a_naive_time_gets_the_zone_of_the_project(settings):
    settings.USE_TZ, settings.TIME_ZONE = False, "Europe/Berlin"

    with timezone.override("Asia/Tokyo"):
        assert from_project_time(datetime(2027, 2, 28, 3)) == from_project_time(NOW) == NOW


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
