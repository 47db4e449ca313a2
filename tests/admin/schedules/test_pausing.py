"""Paused and deleted schedules in the admin: their waiting runs, their page, and the filter."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from html import unescape

import pytest

from django_pgjobs.cron.policies import NEVER
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations import pause_schedule, resume_schedule
from tests import factories
from tests.admin.conftest import change_schedule, messages_of, url
from tests.admin.forms import SCHEDULE
from tests.admin.schedules.pages import page_of, post_action
from tests.tiers import sample

pytestmark = pytest.mark.django_db


def confirm_pause(client, schedule):
    return client.post(f"{url('cronschedule', 'pause')}?id={schedule.pk}", follow=True)


def pause_selected(client, schedule):
    return post_action(client, "pause_schedules", schedule)


def uncheck(client, schedule):
    values = SCHEDULE | {"name": schedule.name, "tenant_id": schedule.tenant_id, "enabled": ""}
    return client.post(url("cronschedule", "change", schedule.pk), values, follow=True)


def delete(client, schedule):
    return client.post(url("cronschedule", "delete", schedule.pk), {"post": "yes"}, follow=True)


def warnings_in(response):
    return [text for text in messages_of(response) if "waiting" in text]


@pytest.mark.parametrize("stop", [confirm_pause, pause_selected, uncheck, delete])
@pytest.mark.parametrize(("name", "tenant"), sample([('<b>"daily" digest', 7), ("2027", 0)]))
def test_stopping_a_schedule_links_to_its_waiting_runs(operator, stop, name, tenant):
    schedule = factories.CronScheduleFactory(name=name, tenant_id=tenant)
    own = {"meta": {"schedule": name}, "tenant_id": tenant}
    runs = [factories.failed_job(**own), factories.scheduled_job(**own)]
    running = factories.running_job(**own)
    factories.pending_job(**own | {"tenant_id": 8})
    factories.pending_job(**own | {"meta": {"schedule": "other"}})
    factories.pending_job(tenant_id=tenant)

    response = stop(operator, schedule)

    (warning,) = warnings_in(response)
    assert warning.startswith("2 runs")
    assert "<b>" not in response.content.decode()
    listed = operator.get(unescape(re.search(r'href="(.*?)"', warning)[1]))
    assert {row[0].pk for row in listed.context["rows"]} == {job.pk for job in (*runs, running)}


@pytest.mark.parametrize("stop", [confirm_pause, pause_selected, uncheck, delete])
def test_a_schedule_without_waiting_runs_gets_no_warning(operator, stop):
    schedule = factories.CronScheduleFactory()
    factories.running_job(meta={"schedule": schedule.name})

    assert not warnings_in(stop(operator, schedule))
    assert not CronSchedule.objects.filter(enabled=True).exists()


def test_the_link_needs_the_permission_to_view_jobs(client_of):
    schedule = factories.CronScheduleFactory(name="<b>")
    factories.failed_job(meta={"schedule": schedule.name})
    client = client_of("view_cronschedule", "pause_schedule")

    page = client.get(url("cronschedule", "pause"), {"id": schedule.pk}).content.decode()

    assert "1 run of &lt;b&gt; " in page
    assert "q=schedule" not in page
    assert "View runs" not in page


def test_a_paused_schedule_shows_no_future_runs(operator):
    schedule = factories.CronScheduleFactory(
        cron_expression="0 9 * * *",
        timezone="Asia/Tokyo",
        next_run_at=datetime(2100, 1, 1, tzinfo=UTC),
    )
    assert "09:00:00 JST" in page_of(operator, schedule)

    pause_schedule(schedule.pk)

    assert not re.search("JST|2100-|2099-", page_of(operator, schedule))


def test_the_next_run_has_its_time_zone(operator, settings):
    settings.TIME_ZONE = "Europe/Berlin"
    schedule = factories.CronScheduleFactory(next_run_at=datetime(2100, 1, 1, 14, tzinfo=UTC))

    assert "2100-01-01 15:00:00 CET" in page_of(operator, schedule)


@pytest.mark.parametrize(
    ("was_enabled", "meanwhile", "checkbox", "is_enabled"),
    [
        (True, pause_schedule, "on", False),
        (False, resume_schedule, "", True),
        (True, resume_schedule, "", False),
        (False, pause_schedule, "on", True),
    ],
)
def test_the_form_saves_the_checkbox_only_if_it_was_changed(
    operator, was_enabled, meanwhile, checkbox, is_enabled
):
    schedule = factories.CronScheduleFactory(enabled=was_enabled)
    shown = re.search(r'name="shown-enabled" value="(\w+)"', page_of(operator, schedule))[1]
    meanwhile(schedule.pk)

    values = SCHEDULE | {"shown-enabled": shown, "enabled": checkbox}
    operator.post(url("cronschedule", "change", schedule.pk), values)

    schedule.refresh_from_db()
    assert (schedule.name, schedule.enabled) == (SCHEDULE["name"], is_enabled)


def test_the_list_names_the_author_of_the_latest_pause(operator):
    schedule = factories.CronScheduleFactory(job_name="tests.noop")
    pause_schedule(schedule.pk, reason="An earlier reason.")
    resume_schedule(schedule.pk)

    change_schedule(operator, schedule, enabled="")
    change_schedule(operator, schedule, priority=1)

    page = operator.get(url("cronschedule")).text
    assert f"paused by {operator.user.username}" in page
    assert "An earlier reason." not in page


def test_the_list_is_filtered_by_state(viewer):
    now = factories.server_now()
    fields = {
        "fine": {"last_job_id": factories.completed_job().pk, "last_run_at": now},
        "dead": {"last_job_id": factories.dead_job().pk, "last_run_at": now},
        "retrying": {"last_job_id": factories.failed_job().pk, "last_run_at": now},
        "late": {"next_run_at": now - timedelta(hours=1)},
        "broken": {"problem": "No such zone."},
        "off": {"enabled": False, "problem": "No such zone."},
        "over": {"next_run_at": NEVER},
        "gone": {"removed_at": now},
    }
    for name, values in fields.items():
        factories.CronScheduleFactory(name=name, **values)

    def listed(state, **more):
        lines = viewer.get(url("cronschedule"), {"state": state, **more}).context["schedules"]
        return {line.schedule.name for line in lines}

    assert listed("failing") == {"dead", "retrying", "late", "broken"}
    assert listed("failing", q="dea") == {"dead"}
    assert listed("active") == listed("failing") | {"fine"}
    assert (listed("paused"), listed("removed")) == ({"off"}, {"gone"})
    assert listed("ended") == {"over"}
    assert listed("unknown") == set(fields)
