"""A schedule's dates and its undeclared overlap, in the form and on the pages."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from django.urls import reverse

from django_pgjobs.cron.policies import NEVER
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations.schedules.upcoming import list_upcoming
from tests import factories
from tests.admin.conftest import change_schedule, url
from tests.admin.forms import SCHEDULE, errors_of
from tests.admin.schedules.pages import page_of

pytestmark = pytest.mark.django_db


def add(client, **changes):
    client.post(url("cronschedule", "add"), SCHEDULE | changes)
    return CronSchedule.objects.get()


def edit(client, schedule, **changes):
    assert change_schedule(client, schedule, **changes).status_code == 302
    schedule.refresh_from_db()
    return schedule


def upcoming(schedule):
    return [f"{slot.at:%m-%d %H:%M}" for slot in list_upcoming(schedule, 3)]


@pytest.mark.parametrize("use_tz", [True, False])
def test_the_list_shows_the_next_run_right_after_an_edit(operator, settings, use_tz):
    settings.USE_TZ, settings.TIME_ZONE = use_tz, "UTC"

    edit(operator, add(operator), start_at="2100-01-01 02:30")
    page = operator.get(url("cronschedule"))

    (line,) = page.context["schedules"]
    assert line.due_at == datetime(2100, 1, 1, 1, 30, tzinfo=UTC)
    assert "1 Jan 2100" in page.text


@pytest.mark.parametrize("use_tz", [True, False])
def test_the_dates_are_read_in_the_zone_of_the_schedule(operator, settings, use_tz):
    settings.USE_TZ, settings.TIME_ZONE = use_tz, "UTC"

    schedule = add(operator, start_at="2100-01-01 02:30", end_at="2100-01-02")

    assert upcoming(schedule) == ["01-01 02:30", "01-02 02:30"]
    page = page_of(operator, schedule)
    assert 'value="2100-01-02 23:59:59"' in page
    assert "2100-01-02 02:30:00 CET" in page
    assert "2100-01-03" not in page


def test_dates_are_kept_moved_and_cleared(operator):
    # The second 02:30 of that night, which the text in the form doesn't tell from the first.
    end = datetime(2100, 10, 31, 1, 30, 0, 5, tzinfo=UTC)
    schedule = factories.CronScheduleFactory(timezone="Europe/Vienna", end_at=end)

    assert edit(operator, schedule, name="renamed").end_at == end
    operator.post(url("cronschedule", "change", schedule.pk), SCHEDULE)
    assert CronSchedule.objects.get(name=SCHEDULE["name"]).end_at == end
    assert edit(operator, schedule, timezone="UTC").end_at == end.replace(hour=2, microsecond=0)
    assert edit(operator, schedule, end_at="").end_at is None


def test_the_start_of_an_interval_is_its_first_run(operator):
    schedule = add(operator, cron_expression="@every 14d")

    edit(operator, schedule, start_at="2100-01-04 09:00", end_at="2100-01-31")

    assert upcoming(schedule) == ["01-04 09:00", "01-18 09:00"]


@pytest.mark.parametrize("day", ["01", "06"])
def test_a_new_start_replaces_the_first_run_of_an_interval(operator, day):
    schedule = add(operator, cron_expression="@every 14d", start_at="2100-02-03")

    edit(operator, schedule, start_at=f"2100-02-{day}")

    assert upcoming(schedule)[0] == f"02-{day} 00:00"


def test_a_first_run_that_is_typed_in_the_expression_stays(operator):
    schedule = add(operator, cron_expression="@every 14d from 2100-02-01", start_at="2100-02-03")

    assert upcoming(schedule)[0] == "02-15 00:00"


@pytest.mark.parametrize(
    ("end_at", "has_no_run"), [("2100-01-01 02:29", True), ("2100-01-01", False)]
)
def test_dates_that_leave_no_run_get_a_warning(operator, end_at, has_no_run):
    data = SCHEDULE | {"start_at": "2100-01-01", "end_at": end_at}

    page = operator.post(url("cronschedule", "add"), data, follow=True).text

    assert ("will not run" in page) is has_no_run


def test_the_further_runs_of_a_yearly_schedule_have_their_years(operator):
    first = datetime(2100, 6, 1, tzinfo=UTC)
    factories.CronScheduleFactory(cron_expression="0 0 1 6 *", next_run_at=first)

    assert "2101" in operator.get(url("cronschedule")).text


@pytest.mark.parametrize(
    ("changes", "field", "value"),
    [
        ({"jitter": "2 days"}, "jitter", "24 hours"),
        ({"end_at": "soon"}, "end_at", "soon"),
        ({"start_at": "0001-01-01"}, "start_at", "0001"),
        ({"end_at": "9999-12-31 23:59"}, "end_at", "9999"),
        ({"start_at": "2100-02-01", "end_at": "2100-01-01"}, "end_at", "before the start"),
        ({"end_at": "2100-01-01", "timezone": "Mars/Olympus"}, "timezone", "Mars/Olympus"),
    ],
)
def test_invalid_dates_are_refused(operator, changes, field, value):
    response = operator.post(url("cronschedule", "add"), SCHEDULE | changes)

    assert value in errors_of(response)[field][0]


@pytest.mark.parametrize(
    ("end_at", "is_past"), [("2020-03-31", True), ("2100-03-31", False), ("", False)]
)
def test_an_end_in_the_past_is_saved_with_a_warning(operator, end_at, is_past):
    data = SCHEDULE | {"end_at": end_at}

    page = operator.post(url("cronschedule", "add"), data, follow=True).text

    assert CronSchedule.objects.exists()
    assert ("end date is in the past" in page) is is_past


def test_an_ended_schedule_shows_no_next_run(operator):
    schedule = factories.CronScheduleFactory(
        name="campaign", end_at=datetime(2026, 5, 5, tzinfo=UTC), next_run_at=NEVER
    )

    listed = operator.get(url("cronschedule")).content.decode()
    overview = operator.get(reverse("admin:app_list", args=["django_pgjobs"]))

    for page in (listed, page_of(operator, schedule)):
        assert ">ended<" in page
        assert "9000-" not in page
    assert "<td>–</td>" in listed
    assert overview.context["schedules"] == []


def test_a_read_only_page_shows_the_dates_and_the_overlap(operator):
    end = datetime(2100, 1, 1, tzinfo=UTC)
    schedule = factories.CronScheduleFactory(
        owner="project", timezone="Asia/Tokyo", end_at=end, one_at_a_time=True
    )

    page = page_of(operator, schedule)

    assert "2100-01-01 09:00:00 JST" in page
    assert "one at a time" in page


def test_a_new_schedule_gets_the_overlap_of_one_in_code(operator):
    form = operator.get(url("cronschedule", "add")).context["adminform"].form

    schedule = add(operator, overlap=form["overlap"].value())

    assert (schedule.overlap, schedule.one_at_a_time) == ("allow", True)


def test_the_overlap_changes_only_when_another_is_chosen(operator):
    schedule = add(operator, overlap="allow")

    assert edit(operator, schedule, priority=1).one_at_a_time is None
    assert edit(operator, schedule, overlap="undeclared").one_at_a_time
    assert edit(operator, schedule, priority=2).one_at_a_time
    assert edit(operator, schedule, overlap="allow").one_at_a_time is None
