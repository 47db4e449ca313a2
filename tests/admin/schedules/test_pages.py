"""A schedule's page: upcoming runs, recent runs, and actions."""

from __future__ import annotations

import json
from datetime import datetime, timedelta
from decimal import Decimal

import pytest
from django.contrib.admin.models import LogEntry
from django.db import connection
from django.utils.html import escape

from django_pgjobs import job
from django_pgjobs.admin.schedules.descriptions import describe_cron
from django_pgjobs.cron.previews import preview
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.store.schedules import fire_slots, skip_slots
from tests import factories
from tests.admin.conftest import messages_of, url
from tests.admin.forms import SCHEDULE, errors_of
from tests.admin.schedules.pages import page_of, post_action
from tests.definitions.schemas import Sale
from tests.store.calls import firing

pytestmark = pytest.mark.django_db
MINUTE = timedelta(minutes=1)


def test_the_page_shows_the_next_times_with_notes(operator):
    schedule = factories.CronScheduleFactory(
        cron_expression="30 2 29 3 *", timezone="Europe/Berlin"
    )

    page = page_of(operator, schedule)

    assert "-03-29 02:30:00 CEST" in page
    schedule.cron_expression = "30 2 25-31 3 sun"
    schedule.save()
    upcoming = preview(schedule.cron_expression, schedule.timezone, count=10)
    note = next(one.note for one in upcoming if one.note)
    assert "02:30" in note
    assert escape(note) in page_of(operator, schedule)


def test_the_page_shows_the_outcomes_of_recent_runs(operator):
    now = factories.server_now()
    schedule = factories.CronScheduleFactory()
    (fired,) = fire_slots(connection, [firing(schedule, now - MINUTE)])
    (manual,) = fire_slots(connection, [firing(schedule, None)])
    skip_slots(connection, [(schedule.pk, now - 2 * MINUTE)])
    ActiveJob.objects.filter(pk=manual.job_id).delete()

    page = page_of(operator, schedule)

    assert f"#{fired.job_id}: pending" in page.lower()
    assert f"#{manual.job_id}: deleted (manual run)" in page
    assert "skipped because" in page
    assert f'href="{url("activejob", "change", fired.job_id)}"' in page


@pytest.mark.parametrize(
    ("expression", "words"),
    [
        ("*/15 * * * *", "every 15 minutes"),
        ("0 */6 * * *", "every 6 hours"),
        ("0 9-9 ? * Monday", "at 09:00 every Monday"),
        ("@every 1h30m", "every 90 minutes"),
        ("@every 14d from 2027-01-04T09:00:00", "every 14 days"),
        *(
            (text, text)
            for text in ("*/90 * * * *", "*/45 * * * *", "0 */48 * * *", "*/0 * * * *")
        ),
    ],
)
def test_an_expression_is_put_into_words_only_if_they_are_true(expression, words):
    assert describe_cron(expression) == words


@pytest.mark.parametrize(
    ("changes", "value"),
    [
        ({"cron_expression": "0 0 6 * * *"}, "second 0-59 of minute 0"),
        ({"job_name": "tests.noob"}, "former_names"),
    ],
)
def test_a_likely_mistake_is_saved_and_flagged(operator, changes, value):
    response = operator.post(url("cronschedule", "add"), SCHEDULE | changes, follow=True)

    assert value in messages_of(response)[0]
    assert escape(value) in page_of(operator, CronSchedule.objects.get())
    assert escape(value) in operator.get(url("cronschedule")).content.decode()


def test_the_form_keeps_the_digits_of_a_decimal(operator):
    @job(name="tests.priced")
    def priced(price: Decimal) -> None:
        """Do nothing."""

    changes = {"job_name": "tests.priced", "payload": '{"price": 1.10}'}

    operator.post(url("cronschedule", "add"), SCHEDULE | changes)

    assert CronSchedule.objects.get().payload == {"price": {"$decimal": "1.10"}}


def test_saving_a_schedule_does_not_convert_its_arguments_again(operator):
    @job(name="tests.sell", schema=Sale)
    def sell(price, count=1, total=0): ...

    values = SCHEDULE | {"job_name": "tests.sell", "payload": '{"price": 2}'}
    operator.post(url("cronschedule", "add"), values)
    row = CronSchedule.objects.get()

    values |= {"name": "renamed", "payload": json.dumps(row.payload)}
    operator.post(url("cronschedule", "change", row.pk), values)

    assert CronSchedule.objects.get(name="renamed").payload["price"] == {"$decimal": "200"}


def test_the_form_reads_ordinary_input(operator, settings):
    @job(name="tests.typed")
    def typed(when: datetime, days: int, code: str) -> None:
        """Do nothing."""

    settings.TIME_ZONE = "Asia/Tokyo"
    changes = {
        "cron_expression": "every 90 minutes",
        "timezone": "europe/berlin",
        "job_name": "tests.typed",
        "payload": "{'when': '2027-01-01T06:00', 'days': '7', 'code': '007',}",
        "jitter": "5 min",
    }

    operator.post(url("cronschedule", "add"), SCHEDULE | changes)

    row = CronSchedule.objects.get()
    assert (row.cron_expression, row.timezone) == ("@every 1h30m", "Europe/Berlin")
    assert row.payload == {
        "when": {"$datetime": "2027-01-01T06:00:00+09:00[Asia/Tokyo]"},
        "days": 7,
        "code": "007",
    }
    assert row.jitter == 5 * MINUTE
    wrong = SCHEDULE | changes | {"name": "other", "payload": '{"days": "week"}'}
    assert "week" in errors_of(operator.post(url("cronschedule", "add"), wrong))["payload"][0]


def test_a_zone_prefix_replaces_the_shown_zone_but_not_a_typed_one(operator):
    row = factories.CronScheduleFactory(timezone=SCHEDULE["timezone"])
    page = url("cronschedule", "change", row.pk)
    values = SCHEDULE | {"cron_expression": "CRON_TZ=Asia/Tokyo 0 6 * * *"}

    conflict = operator.post(page, values | {"timezone": "UTC"})
    operator.post(page, values)

    assert "Asia/Tokyo" in errors_of(conflict)["timezone"][0]
    row.refresh_from_db()
    assert (row.cron_expression, row.timezone) == ("0 6 * * *", "Asia/Tokyo")


def test_the_time_zone_defaults_to_that_of_the_project(operator, settings):
    settings.TIME_ZONE = "Asia/Tokyo"

    assert 'value="Asia/Tokyo"' in operator.get(url("cronschedule", "add")).content.decode()


def test_schedules_are_paused_and_resumed(operator):
    one = factories.CronScheduleFactory()
    other = factories.CronScheduleFactory(enabled=False)

    paused = post_action(operator, "pause_schedules", one, other)
    assert not CronSchedule.objects.filter(enabled=True).exists()
    resumed = post_action(operator, "resume_schedules", one, other)

    assert messages_of(paused) == ["Paused 1 schedule."]
    assert messages_of(resumed) == ["Resumed 2 schedules."]
    entries = LogEntry.objects.values_list("object_id", "change_message")
    assert sorted(entries) == sorted(
        [(str(one.pk), "Paused."), (str(one.pk), "Resumed."), (str(other.pk), "Resumed.")]
    )


def test_manual_runs_respect_the_overlap_policy(operator):
    schedule = factories.CronScheduleFactory(overlap="skip", name="payroll")

    first = post_action(operator, "run_schedules", schedule)
    second = post_action(operator, "run_schedules", schedule)

    assert messages_of(first) == ["Ran 1 schedule."]
    assert "payroll" in messages_of(second)[0]
    assert ActiveJob.objects.count() == 1


def test_a_schedule_declared_in_code_is_read_only(operator):
    declared = factories.CronScheduleFactory(owner="project", cron_expression="0 0 1 1 *")
    removed = factories.CronScheduleFactory(owner="project", removed_at=factories.server_now())

    assert 'name="cron_expression"' not in page_of(operator, declared)
    changing = operator.post(url("cronschedule", "change", declared.pk), {"name": "x"})
    deleting = [
        operator.post(url("cronschedule", "delete", row.pk), {"post": "yes"}).status_code
        for row in (declared, removed)
    ]

    assert (changing.status_code, deleting) == (403, [403, 302])
    assert CronSchedule.objects.get() == declared
    assert (
        messages_of(post_action(operator, "pause_schedules", declared))[-1] == "Paused 1 schedule."
    )


def test_the_version_of_the_arguments_is_that_of_the_job(operator, monkeypatch):
    from django_pgjobs.definitions.definition import JobDefinition
    from django_pgjobs.definitions.registry import registry

    def take(number: int = 0) -> None:
        """Do nothing."""

    registry.add(JobDefinition(name="tests.versioned", function=take, payload_version=4))

    values = SCHEDULE | {"job_name": "tests.versioned"}
    operator.post(url("cronschedule", "add"), values)

    assert CronSchedule.objects.get().payload_version == 4


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_the_pages_work_without_time_zones(tables, operator, settings):
    settings.USE_TZ = False
    settings.TIME_ZONE = "America/New_York"
    connection.close()
    schedule = factories.CronScheduleFactory(timezone="Asia/Tokyo")
    post_action(operator, "run_schedules", schedule)

    assert operator.get(url("cronschedule")).status_code == 200
    assert "manual run" in page_of(operator, schedule)
    paused, waiting = messages_of(post_action(operator, "pause_schedules", schedule))
    assert (paused, waiting[:5]) == ("Paused 1 schedule.", "1 run")
    assert messages_of(post_action(operator, "resume_schedules", schedule)) == [
        "Resumed 1 schedule."
    ]
    connection.close()
