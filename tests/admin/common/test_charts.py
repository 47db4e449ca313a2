"""Charts and sparklines."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection
from django.template.loader import render_to_string
from django.utils import timezone, translation

from django_pgjobs.admin.common.charts import (
    SPARKLINE_HEIGHT,
    chart_of_counts,
    chart_of_times,
    sparkline,
)
from django_pgjobs.models.job_names import JobPeriod
from django_pgjobs.store.monitoring.statistics import MinuteCount, count_minute, read_periods
from tests import factories
from tests.night import ADMIN, Night

SINCE, MINUTE = datetime(2030, 1, 1, 9, 7, tzinfo=UTC), timedelta(minutes=1)


def lengths(path):
    """Return how long each bar is, by its minute."""
    bars = re.findall(r"M(\d+)\.5 (\d+)v(-?)(\d+)", path)
    return {int(x) // 2: int(length) for x, _, _, length in bars}


def test_bars_are_in_proportion_and_none_is_invisible():
    chart = sparkline([0, 1, 500, 1000], [0, 0, 0, 0])

    assert chart.width == 8
    assert lengths(chart.up) == {1: 1, 2: 11, 3: 22}
    assert chart.down == ""


@pytest.mark.parametrize(
    ("up", "down"), [([5], [5]), ([1], [1000]), ([1000], [1]), ([0], [3]), ([0], [0]), ([], [])]
)
def test_a_chart_stays_within_its_height(up, down):
    chart = sparkline(up, down)
    axis = int(re.match(r"M0 (\d+)", chart.axis)[1])

    assert all(length < axis for length in lengths(chart.up).values())
    assert all(axis + 1 + length <= SPARKLINE_HEIGHT for length in lengths(chart.down).values())


def test_the_axes_have_round_numbers_and_local_times():
    with timezone.override("Europe/Berlin"):
        chart = chart_of_counts(SINCE, MINUTE, [2_999, *[0] * 59], [1, *[0] * 59])

    assert chart.levels == [(0, "4,000"), (50, "2,000"), (100, "0")]
    assert [text for _, text in chart.times] == ["10:15", "10:30", "10:45", "11:00"]
    assert chart.bars[0] == ("10:07: 2,999 completed, 1 failed", 75, 2)
    assert chart.bars[1][1:] == (0, 0)


def test_the_labels_of_a_week_are_whole_days_apart():
    with timezone.override("UTC"):
        chart = chart_of_counts(SINCE.replace(hour=6, minute=0), 360 * MINUTE, [1] * 28, [0] * 28)

    assert [text for _, text in chart.times] == [
        "Wed 00:00",
        "Fri 00:00",
        "Sun 00:00",
        "Tue 00:00",
    ]


@pytest.mark.parametrize(
    ("seconds", "top"), [(0, "2 ms"), (0.3, "0.4 s"), (45, "1 min"), (200, "4 min"), (5e3, "2 h")]
)
def test_an_axis_of_durations_ends_at_a_round_one(seconds, top):
    chart = chart_of_times(SINCE, MINUTE, [timedelta(seconds=seconds), None, None, None])

    assert chart.levels[0] == (0, top)


def finish(ago, waits):
    """Store completed jobs that waited some seconds, and the workers' count of them."""
    end = factories.server_now() - ago
    for wait in waits:
        due = end - timedelta(seconds=wait)
        factories.completed_job(scheduled_at=due, locked_at=end, completed_at=end)
    count_minute(connection, [MinuteCount(str(ago), completed=len(waits), failed=1, dead=1)])
    connection.cursor().execute(
        "UPDATE queue_minutes SET minute = minute - %s WHERE queue_name = %s", [ago, str(ago)]
    )


def test_the_overview_charts_an_hour_or_a_day(viewer):
    assert "No jobs finished in the last hour." in viewer.get(ADMIN).text
    finish(timedelta(hours=5), [40])
    finish(timedelta(minutes=5), [1, 7, 30])

    def tooltips(**query):
        page = viewer.get(ADMIN, query).text
        return re.findall(r"<g><title>..:..: ([1-9].*?)</title>", page)

    assert tooltips() == ["3 completed, 2 failed", "7 s"]
    assert tooltips(span="day") == ["1 completed, 2 failed", tooltips()[0], "40 s", "7 s"]


def test_the_overview_charts_the_week_of_all_job_names(viewer):
    assert "No jobs finished in the last 7 days." in viewer.get(ADMIN, {"span": "week"}).text
    now = factories.server_now()
    for name, days, completed in [("a", 8, 99), ("a", 6, 10), ("b", 6, 20), ("a", 0, 5)]:
        start = now - timedelta(days=days)
        counts = {"completed": completed, "failed": 2, "dead": 1, "microseconds": 0}
        JobPeriod.objects.create(job_name=name, period=start, first_seen=start, **counts)

    page = viewer.get(ADMIN, {"span": "week"}).text

    tooltips = re.findall(r"<g><title>... ..:..: ([1-9].*?)</title>", page)
    assert tooltips == ["30 completed, 4 failed", "5 completed, 2 failed"]
    assert re.findall(r'span=(\w+)" aria-current', page) == ["week"]


@pytest.mark.parametrize("span", ["hour", "day", "week", "unknown"])
def test_the_totals_cover_a_whole_day_whatever_is_charted(viewer, span):
    finish(timedelta(days=1) - 3 * MINUTE, [1])

    assert "<b>1</b> Completed" in viewer.get(ADMIN, {"span": span}).text


def test_the_chart_needs_the_permission_to_view_jobs(client_of):
    finish(timedelta(minutes=5), [1])

    assert "pg-plot" not in client_of("view_jobworker").get(ADMIN).text


def test_german_decimal_commas_stay_out_of_the_coordinates():
    with translation.override("de"):
        chart = chart_of_times(SINCE, MINUTE, [timedelta(seconds=1.23)] * 60)
        html = render_to_string("pgjobs/includes/chart.html", {"chart": chart})

    assert "100v-61.5" in html


def test_the_sample_of_a_busy_hour_reaches_every_minute(db):
    since = factories.server_now().replace(second=0, microsecond=0) - 61 * MINUTE
    Night(finished=6_000, days=1)._run(connection.connection, "history.sql")
    with connection.cursor() as cursor:
        cursor.execute(
            "UPDATE jobs_completed SET completed_at = %s + (id - 1) * interval '0.6 s'", [since]
        )
    count_minute(connection, [MinuteCount("default", completed=6_000)])

    waits = [wait for *_, wait in read_periods(connection, since, MINUTE, 60)]

    assert waits == [timedelta(seconds=7)] * 60
