"""Cron expressions as people type them: ordinary forms, other dialects, and likely mistakes."""

from __future__ import annotations

import random
import re
from datetime import UTC, datetime, timedelta
from itertools import islice
from zoneinfo import ZoneInfo

import pytest
from croniter import croniter

from django_pgjobs import ScheduleOptions, preview_schedule
from django_pgjobs.cron.mistakes import find_mistakes
from django_pgjobs.cron.timetables import read_timetable
from django_pgjobs.exceptions import InvalidSchedule

START = datetime(2026, 1, 1, tzinfo=UTC)


def times(expression, count=10, after=START):
    return [slot.at for slot in islice(read_timetable(expression, "UTC").slots(after), count)]


@pytest.mark.parametrize(
    ("typed", "stored"),
    [
        ("5-5 9-9 * * *", "5 9 * * *"),
        ("0 0 31-L jan-1 *", "0 0 31 jan *"),
        ("59/15 3-3/2 * * 1-1,7-0", "59 3 * * 1,7"),
        ("0 22-4/3 * * *", "0 22,1,4 * * *"),
        ("0 22-2 * 10-2/2 *", "0 22-2 * 10,12,2 *"),
        ("0 0 * * 7-4/2", "0 0 * * 7-4/2"),
        ("5/15 0 28-L * ?", "5/15 0 28-L * ?"),
        ("* / 5 0 * * Lfri", "*/5 0 * * L5"),
        ("@every 61s from 1970-01-01", "@every 1m1s from 1970-01-01T00:00:00"),
        ("@every 1s from 2999-01-04t09:00:05z", "@every 1s from 2999-01-04T09:00:05+00:00"),
        ("@every 3660d", "@every 3660d"),
        *((text, text) for text in ("@midnight", "@weekly", "@MONTHLY", "@yearly", "@annually")),
        ("0 0 * * 1-1#2", "0 0 * * 1#2"),
        ("0 0 * * 1-1#5", "0 0 * * 1#5"),
        ("0 0 * September Monday - Friday", "0 0 * sep mon-fri"),
        ("0 0 * * tues, thurs", "0 0 * * tue,thu"),
        ("0 0 * * 1\u20135", "0 0 * * 1-5"),
        ("0 0 * * 5L", "0 0 * * L5"),
        (" '0\t6\u00a0 * * *'\n", "0 6 * * *"),
        ("\u201c0 6 * * *\u201d # mornings", "0 6 * * *"),
        ("@daily\n", "@daily"),
        ("rate(5 minutes)", "@every 5m"),
        ("Every 36 hours", "@every 1d12h"),
        ("@every 2w from 2027-01-04 09:00", "@every 14d from 2027-01-04T09:00:00"),
        *((text, text) for text in ("0 6 ? JAN MON-FRI", "0 0 L * 0-7", "* * * * * */5")),
    ],
)
def test_an_ordinary_form_is_stored_in_its_clean_form(typed, stored):
    assert ScheduleOptions(cron=typed).cron == stored
    assert times(typed) == times(stored)


@pytest.mark.skipif(not croniter.is_valid("0 0 15W * *"), reason="This croniter has no W.")
def test_lw_is_the_last_weekday_of_the_month():
    assert [at.day for at in times("0 0 LW * *", 6)] == [30, 27, 31, 30, 29, 30]


@pytest.mark.parametrize(
    "options",
    [
        {"cron": "0 6 * * *", "timezone": "europe/berlin "},
        {"cron": "0 6 * * *", "timezone": ZoneInfo("Europe/Berlin")},
        {"cron": "CRON_TZ=Europe/Berlin\n0 6 * * *"},
        {"cron": "cron_tz='Europe/Berlin' '0 6 * * *'"},
        {"cron": "TZ=europe/berlin 0 6 * * *", "timezone": "Europe/Berlin"},
    ],
)
def test_a_zone_is_stored_by_its_proper_name(options):
    assert ScheduleOptions(**options) == ScheduleOptions(
        cron="0 6 * * *", timezone="Europe/Berlin"
    )


def test_two_different_zones_are_rejected():
    with pytest.raises(InvalidSchedule, match=r"Asia/Tokyo.*UTC"):
        ScheduleOptions(cron="CRON_TZ=Asia/Tokyo 0 6 * * *", timezone="UTC")


@pytest.mark.parametrize(
    ("expression", "values"),
    [
        ("0 0 9 * * MON-FRI", "'mon'…second…Spring"),
        ("0 15 10 ? * 6#3 2027", "7 fields…Quartz"),
        ("0 6 * * * /usr/bin/backup --all", "7 fields…command"),
        ("0 9 * * 1-5 UTC", "'utc'…CRON_TZ="),
        ("0 24 * * *", "'24'…hour…0 to 23"),
        ("0 0 * * 1#6", "'1#6'…day of the week"),
        ("*/0 * * * *", "'*/0'…minute"),
        ("0 0 * * 1,5#2", "# or L"),
        ("0 0 30 2 *", "never"),
        ("0 6 * *", "five…4"),
        ("@dialy", "'@daily'"),
        ("@reboot", "deploy"),
        ("@daily 6:00", "after @daily"),
        ("0 0 32W * *", "'32'…day of the month"),
        ("0 0 * ju *", "'ju'…month"),
        ("0 0 * * 1#0", "'1#0'…day of the week"),
        ("0 0 * * 8", "'8'…day of the week"),
        ("? 0 * * *", "'?'…minute"),
        ("H 0 * * *", "jitter"),
        ("@every 3661d", "ten years"),
        ("@every 1d from 2027-02-30", "'2027-02-30'"),
        ("@every 5", "unit"),
        ("@every 1 month", "months"),
        ("@every 1500ms", "0:00:01.5"),
        ("@every 1d from tomorrow", "'tomorrow'"),
    ],
)
def test_an_error_names_the_cause(expression, values):
    with pytest.raises(InvalidSchedule) as caught:
        ScheduleOptions(cron=expression)

    problem = str(caught.value).replace(repr(expression), "", 1)
    assert re.search(".*".join(map(re.escape, values.split("…"))), problem)


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        ("0 */5 * * * *", "second 0-59 of minute 0"),
        ("*/10 * * * * *", "second 0-59 of minute */10"),
        ("0 0 9 * * 1-5", "second 1-5 of minute 0"),
        ("0 0 9 12 * 5", "second 5 of minute 0"),
        ("0 18 ? * 2-6 *", "second 0-59 of minute 0"),
        ("* * * * ? *", "second 0-59 of minute *"),
        ("30 6 25 * * *", "0-59"),
        ("*/90 * * * *", "'@every 90m'"),
        ("0/45 * * * *", "'@every 45m'"),
        ("0 */48 * * *", "'@every 48h'"),
        ("0 0 */14 * *", "'@every 14d'"),
        ("0 0 */7 * *", "'@every 7d'"),
        ("0-59/7 * * * *", "'@every 7m'"),
        ("* * * * * */45", "'@every 45s'"),
        ("* 6 * * *", "'0 6 * * *'"),
        ("0 0 1 */5 *", "'*/5'"),
        ("* */2 * * *", "'0 */2 * * *'"),
        ("* */1 * * *", "'0 */1 * * *'"),
        ("0 0 */2 * 1", "Debian"),
        ("0 0 1-7 * */7", "Debian"),
        ("0 0 1-7 * mon", "1#1"),
    ],
)
def test_a_likely_mistake_keeps_its_meaning_and_gets_a_warning(expression, value):
    (slot,) = preview_schedule(expression, "UTC", count=1, after=START)

    assert value in slot.warning
    assert slot.at == croniter(expression, START).get_next(datetime)


@pytest.mark.parametrize(
    "expression",
    [
        *("* * * * *", "*/15 9-17 * * 1-5", "* 9-17 * * *", "0 */6 */2 */3 *", "0 0 1,15 * 5"),
        *("10-50/7 * * * *", "* * * * * *", "* * * * * */10", "0 12 * * * 30", "0 9 * * 1-5 0"),
        *("@daily", "@every 7m"),
        *("0 */1 * * *", "* 6 * * * 30", "0 9 * * * 0", "0 9 * * * */5", "0 0 * * */7"),
        *("0 0 1-7 * ?", "0 0 1-8 * 1", "0 0 1-7 * 1#1", "0-58/7 * * * *", "not cron"),
    ],
)
def test_a_usual_expression_gets_no_warning(expression):
    assert find_mistakes(expression) == []


@pytest.mark.parametrize(
    "expression",
    [
        *("0 0 0 13 * FRI", "0 15 10 ? * 6#3 2027", "30 9 * * 1 2027", "0 30 9 * * 1 *"),
        *("0 9 * * * CEST", "0 9 * * * UTC+2", "0 0 9 * * MON UTC", "0 0 9 * * * backup"),
        *("0 0 12 * * ?", "15 30 6 * * 1", "0 0 12 ? * 2", "0 15 10 L-2 * ?", "0 30 9 * * */2"),
        *("cron(30 9 * * 1 *)", "cron(0 18 ? * 2-6 *)", "cron (0 18 1 * ? *)", "0 0 12 ? * 8 *"),
    ],
)
def test_a_line_of_another_scheduler_is_refused(expression):
    with pytest.raises(InvalidSchedule, match="seconds come last"):
        ScheduleOptions(cron=expression)


def random_field(rng, low, high, names=()):
    def value(number):
        index = number - low
        return names[index] if index < len(names) and rng.random() < 0.3 else str(number)

    def item():
        first = rng.randint(low, high)
        span = f"{value(first)}-{value(rng.choice([first, rng.randint(first, high)]))}"
        return rng.choice([value(first), span, f"{span}/{rng.randint(1, 9)}"])

    return rng.choice(["*", f"*/{rng.randint(2, high + 9)}", item(), f"{item()},{item()}"])


@pytest.mark.parametrize("seed", range(4))
def test_random_expressions_are_due_when_cronsim_says(seed):
    cronsim, rng = pytest.importorskip("cronsim"), random.Random(seed)
    for _ in range(100):
        minute, hour = random_field(rng, 0, 59), random_field(rng, 0, 23)
        day = rng.choice(["L", *[random_field(rng, 1, 28)] * 9])
        month = random_field(rng, 1, 12, ["jan", "FEB", "Mar"])
        weekday = random_field(rng, 0, 7, ["sun", "MON", "Tue"])
        if day == "*" and rng.random() < 0.3:
            weekday = f"{rng.randint(0, 7)}{rng.choice(['L', '#1', '#4'])}"
        after = START + timedelta(minutes=rng.randrange(2_000_000))
        # With one day field at a time, the dialects agree.
        days = [(day, weekday)] if "*" in {day, weekday} else [(day, "*"), ("*", weekday)]
        lines = [f"{minute} {hour} {one} {month} {other}" for one, other in days]
        expected = {at for line in lines for at in islice(cronsim.CronSim(line, after), 10)}

        expression = f"{minute} {hour} {day} {month} {weekday}"
        assert times(expression, after=after) == sorted(expected)[:10], expression


def test_random_text_is_read_or_rejected():
    rng = random.Random(1)
    parts = [*"*?0157Lw-/,#@ ", "31", "60", "mon", "dec", "2027", "\u0663", "*", "*"]
    for _ in range(2_000):
        fields = ["0", "0", "*", "*", "*", "*", "*"][: rng.randint(5, 7)]
        fields[rng.randrange(len(fields))] = "".join(rng.choices(parts, k=rng.randint(1, 4)))
        try:
            stored = ScheduleOptions(cron=" ".join(fields)).cron
        except InvalidSchedule:
            continue
        assert ScheduleOptions(cron=stored).cron == stored
        assert all(find_mistakes(stored))
