"""``pgjobs_import_beat`` with the tables of django-celery-beat itself."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from uuid import uuid4

import pytest
from django.apps import apps
from django.contrib import admin
from django.core.management import CommandError, call_command
from django.db import connection
from django.utils import timezone

from django_pgjobs import job, preview_schedule
from django_pgjobs.arguments.payloads import decode_payload
from django_pgjobs.definitions.registry import registry
from django_pgjobs.definitions.schedules.slots import Defaults
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.operations.schedules.upcoming import list_upcoming
from django_pgjobs.producer.decorator import declare_schedule

pytestmark = pytest.mark.django_db

HOUR, SECOND = timedelta(hours=1), timedelta(seconds=1)


def test_without_beat_there_is_nothing_to_import():
    with pytest.raises(CommandError, match=r"django_celery_beat.*INSTALLED_APPS"):
        call_command("pgjobs_import_beat")


@pytest.fixture
def beat(settings):
    """Install django-celery-beat for a test, with its tables; return its models by name."""
    pytest.importorskip("django_celery_beat")
    # The receivers of its AppConfig stay connected afterward.
    settings.INSTALLED_APPS = [*settings.INSTALLED_APPS, "django_celery_beat"]
    config = apps.get_app_config("django_celery_beat")
    with connection.schema_editor() as editor:
        for model in config.get_models():
            editor.create_model(model)
    # Constraints that wait for the commit would keep tables from being altered.
    yield {model.__name__: model for model in config.get_models()}
    # So does its admin, which would show up in the pages of other tests.
    for model in config.get_models():
        if admin.site.is_registered(model):
            admin.site.unregister(model)


@pytest.fixture
def make(beat):
    """Return a function that creates a periodic task, by default daily at 6."""

    def make(name, **fields):
        if not fields.keys() & {"interval", "clocked", "solar", "crontab"}:
            fields["crontab"] = {"minute": "0", "hour": "6", "timezone": "Europe/Vienna"}
        for kind in ("interval", "clocked", "solar", "crontab"):
            if kind in fields:
                model = beat[f"{kind.title()}Schedule"]
                fields[kind] = model.objects.create(**fields[kind])
        return beat["PeriodicTask"].objects.create(name=name, **{"task": "tests.add", **fields})

    return make


@pytest.fixture
def run(capsys):
    """Return a function that runs the command and returns its lines."""

    def run(*options):
        call_command("pgjobs_import_beat", *options)
        return capsys.readouterr().out.splitlines()

    return run


def test_a_periodic_task_becomes_a_schedule(make, run, beat):
    task = make(
        "sum",
        args="[1]",
        kwargs='{"right": 2}',
        queue="mail",
        priority=3,
        expire_seconds=600,
    )
    before = beat["PeriodicTasks"].last_change()

    lines = run("--reverse-priorities")

    assert lines[0] == "sum: schedule, tests.add at 0 6 * * * (Europe/Vienna)"
    assert counts(lines[1:]) == (1, 1)
    schedule = CronSchedule.objects.get()
    assert (schedule.name, schedule.job_name) == ("sum", "tests.add")
    assert (schedule.cron_expression, schedule.timezone) == ("0 6 * * *", "Europe/Vienna")
    assert schedule.payload == {"left": 1, "right": 2}
    assert (schedule.queue_name, schedule.priority) == ("mail", -3)
    assert (schedule.expires, schedule.enabled) == (timedelta(minutes=10), True)
    task.refresh_from_db()
    assert not task.enabled
    assert beat["PeriodicTasks"].last_change() > before


def test_a_dry_run_changes_nothing(make, run):
    task = make("sum", args="[1]")

    assert counts(run("--dry-run")) == (1, 1)
    (told,) = json.loads("".join(run("--dry-run", "--json")))
    assert (told["name"], told["is_taken"]) == ("sum", True)

    task.refresh_from_db()
    assert task.enabled
    assert not CronSchedule.objects.exists()


def test_crontabs_are_read_by_celery(make, run):
    make("first", args="[1]", crontab={"minute": "*/15", "hour": "22-1"})
    make(
        "second",
        args="[1]",
        crontab={"minute": "0", "hour": "6", "day_of_month": "1-7", "day_of_week": "mon"},
    )

    run()

    expressions = CronSchedule.objects.order_by("name").values_list("cron_expression", "timezone")
    assert list(expressions) == [("*/15 0-1,22-23 * * *", "UTC"), ("0 6 * * 1#1", "UTC")]


def due_in_beat(task):
    """Return the earliest and the latest time at which beat's own scheduler finds a task due."""
    from celery import Celery
    from django_celery_beat.schedulers import ModelEntry

    task.refresh_from_db()
    entry = ModelEntry(task, app=Celery(set_as_current=False))
    before = timezone.now()
    is_due, seconds = entry.is_due()
    wait = timedelta(seconds=0 if is_due else seconds)
    # Beat rounds up to whole seconds, and schedules round down.
    return before + wait - 2 * SECOND, timezone.now() + wait + SECOND


@pytest.mark.parametrize("one_off", [False, True])
@pytest.mark.parametrize(
    ("every", "times"),
    [
        (90, {}),
        (90, {"last_run_at": -HOUR}),
        (7 * 24 * 60, {"last_run_at": -50 * HOUR, "start_time": -99 * HOUR}),
        (24 * 60, {"start_time": 15 * HOUR}),
        (90, {"last_run_at": -HOUR, "start_time": 15 * HOUR}),
    ],
)
def test_an_interval_is_first_due_when_it_is_in_beat(make, run, every, times, one_off):
    fields = {name: timezone.now() + offset for name, offset in times.items()}
    interval = {"every": every, "period": "minutes"}
    earliest, latest = due_in_beat(
        make("sum", args="[1]", interval=interval, one_off=one_off, **fields)
    )

    run()

    if one_off:
        assert earliest <= ActiveJob.objects.get().scheduled_at <= latest
    else:
        first, second = preview_schedule(CronSchedule.objects.get().cron_expression, count=2)
        assert earliest <= first.at <= latest
        assert second.at.timestamp() - first.at.timestamp() == every * 60


@pytest.mark.parametrize("one_off", [False, True])
@pytest.mark.parametrize("since", ["last_run_at", "start_time"])
@pytest.mark.parametrize(
    "timing",
    [{"interval": {"every": 2, "period": "days"}}, {"crontab": {"minute": "0", "hour": "6"}}],
)
def test_a_task_that_is_overdue_in_beat_runs_once(make, run, timing, since, one_off):
    task = make(
        "sum", args="[1]", one_off=one_off, **timing, **{since: timezone.now() - 170 * HOUR}
    )
    earliest, _ = due_in_beat(task)
    assert earliest < timezone.now()

    run()

    scheduler = Scheduler(registry=registry, defaults=Defaults(queue="default", max_attempts=1))
    scheduler.run_once(connection.connection, batch_size=10)
    assert ActiveJob.objects.get().scheduled_at <= timezone.now()


def test_arguments_are_decoded_as_beat_decodes_them(make, run, declare):
    from kombu.utils.json import dumps

    @declare(name="tests.anything")
    def anything(first, **others):
        """Do nothing."""

    first, others = Decimal("1.50"), {"at": timezone.now(), "ids": [uuid4()]}
    make("typed", task="tests.anything", args=dumps([first]), kwargs=dumps(others))

    run()

    stored = decode_payload(json.dumps(CronSchedule.objects.get().payload))
    assert stored == {"first": first, **others}


def test_options_without_effect_do_not_prevent_an_import(make, run):
    make("sum", args="[1]", queue="mail", routing_key="mail", headers="{}", expire_seconds=0)

    run()

    assert CronSchedule.objects.get().expires is None


def test_odd_rows_are_named_and_the_others_imported(make, run):
    odd = [
        *({"day_of_week": text} for text in ("7", "1-7", "?")),
        *({"minute": text} for text in ("0/15", "", "*/0")),
        {"day_of_month": "31", "month_of_year": "2"},
        {"day_of_month": "L"},
        {"hour": "24"},
        {"timezone": "Asia/Tokyo"},
    ]
    for number, crontab in enumerate(odd):
        make(f"odd {number}", args="[1]", crontab=crontab)
    with connection.cursor() as cursor:
        cursor.execute(
            "UPDATE django_celery_beat_crontabschedule SET timezone = 'Mars/Olympus' "
            "WHERE timezone = 'Asia/Tokyo'"
        )
    make("sum", args="[1]")

    tasks = json.loads("".join(run("--json")))

    assert [task["name"] for task in tasks if task["is_taken"]] == ["sum"]
    assert len(tasks) == len(odd) + 1
    assert CronSchedule.objects.get().name == "sum"


def test_a_disabled_task_becomes_a_paused_schedule(make, run):
    make("sum", args="[1]", enabled=False)

    assert run()[0].endswith("(Europe/Vienna), paused")
    assert not CronSchedule.objects.get().enabled


def test_a_one_off_task_becomes_a_job(make, run):
    at = timezone.now() + HOUR
    make("clocked", args="[1]", clocked={"clocked_time": at}, one_off=True, expires=at + HOUR)
    make("next", args="[2]", crontab={"minute": "0", "hour": "6"}, one_off=True)
    make("done", args="[3]", one_off=True, total_run_count=1)

    lines = run()

    first, second = ActiveJob.objects.order_by("payload__left")
    assert (first.scheduled_at, first.expires_at) == (at, at + HOUR)
    assert (second.scheduled_at.hour, second.scheduled_at.minute) == (6, 0)
    assert re.match(r"done: .*one-off", lines[1])
    assert counts(lines) == (2, 3)
    assert not CronSchedule.objects.exists()


def counts(lines):
    """Return the numbers in the summary line: imported tasks, and all tasks."""
    return tuple(map(int, re.findall(r"\d+", lines[-1])))


#: Tasks that can't be imported, and a pattern for the values that the reason must name.
SKIPPED = {
    "celery.backend_cleanup": ({"task": "celery.backend_cleanup"}, "maintenance"),
    "unknown job": (
        {"task": "shop.tasks.report"},
        r"shop\.jobs\.report.*@job\(name='shop\.tasks\.report'\)",
    ),
    "other arguments": ({"kwargs": '{"wrong": 1}'}, r"tests\.add.*'wrong'"),
    "malformed arguments": ({"args": "{}"}, "args .*list: '{}'"),
    "solar": (
        {"solar": {"event": "sunrise", "latitude": 48, "longitude": 16}, "args": "[1]"},
        r"Sunrise \(48.*using\(at=",
    ),
    "unknown type": ({"args": '[{"__type__": "x", "__value__": 1}]'}, "args .*__type__"),
    "short interval": (
        {"interval": {"every": 5, "period": "microseconds"}, "args": "[1]"},
        "5 micro",
    ),
    "long interval": (
        {"interval": {"every": 2**31 - 1, "period": "days"}, "args": "[1]"},
        "2147483647",
    ),
    "unknown period": ({"interval": {"every": 1, "period": "moons"}, "args": "[1]"}, "moons"),
    "headers": ({"headers": '{"_schema_name": "acme"}', "args": "[1]"}, "_schema_name"),
    "routing key": ({"routing_key": "mail.urgent", "args": "[1]"}, "mail.urgent"),
    "exchange": ({"exchange": "events", "args": "[1]"}, "events"),
    "expires first": (
        {
            "clocked": {"clocked_time": datetime(2101, 1, 1, tzinfo=UTC)},
            "one_off": True,
            "expires": datetime(2100, 1, 1, tzinfo=UTC),
            "args": "[1]",
        },
        "2100-01-01",
    ),
    "invalid queue": ({"queue": "two words", "args": "[1]"}, "queue .*'two words'"),
    "expired": ({"expires": datetime(2026, 1, 1, tzinfo=UTC)}, "expired .*2026-01-01 00:00 UTC"),
}


@pytest.mark.parametrize("name", SKIPPED)
def test_a_task_that_cannot_be_imported_is_left_to_beat(make, run, name):
    fields, reason = SKIPPED[name]
    task = make(name, **fields)

    lines = run()

    assert re.match(f"{name}: .*{reason}", lines[0])
    assert counts(lines[1:]) == (0, 1)
    task.refresh_from_db()
    assert task.enabled
    assert not CronSchedule.objects.exists()


def test_a_schedule_of_the_same_name_is_left_alone(make, run):
    task = make("sum", args="[1]")
    run()
    task.enabled = True
    task.save()

    lines = run()

    assert re.match(r"sum: .*already exists", lines[0])
    assert counts(lines) == (0, 1)
    assert CronSchedule.objects.count() == 1


def test_a_task_is_found_in_the_module_of_jobs(make, run, monkeypatch):
    from django_pgjobs import job

    def report():
        """Do nothing."""

    monkeypatch.setattr(registry, "_definitions", {})
    job(name="shop.jobs.report")(report)
    make("report", task="shop.tasks.report")

    assert run()[0] == "report: schedule, shop.jobs.report at 0 6 * * * (Europe/Vienna)"


@pytest.fixture
def in_code(monkeypatch):
    """Return a function that declares a schedule in code, and returns its job's name."""
    monkeypatch.setattr(registry, "_definitions", dict(registry._definitions))
    monkeypatch.setattr(registry, "_schedules", {})

    def in_code(**options):
        @job(name="tests.invoices", timezone="Europe/Vienna", **options)
        def invoices(kind: str = "short") -> None: ...

        return invoices.name

    return in_code


FIVE_MINUTES = {"interval": {"every": 5, "period": "minutes"}}


@pytest.mark.parametrize(
    ("options", "fields"),
    [
        ({"cron": "@daily"}, {"crontab": {"minute": 0, "hour": 0, "timezone": "Europe/Vienna"}}),
        ({"cron": "0 6 * * *"}, {"kwargs": '{"kind": "short"}'}),
        ({"cron": "0 6 * * *", "queue": "mail"}, {"queue": "mail"}),
        ({"cron": "*/5 * * * *"}, FIVE_MINUTES),
        ({"every": "5 min"}, FIVE_MINUTES),
    ],
)
def test_a_task_that_the_code_declares_is_only_disabled(make, run, in_code, options, fields):
    task = make("invoices", task=in_code(**options), **fields)

    assert "'tests.invoices'" in run()[0]

    task.refresh_from_db()
    assert not task.enabled
    assert not CronSchedule.objects.exists()


@pytest.mark.parametrize(
    ("options", "fields", "warns"),
    [
        ({"cron": "0 6 * * *"}, {"kwargs": '{"kind": "long"}'}, False),
        ({"cron": "0 6 * * *"}, {"queue": "mail"}, True),
        ({"cron": "0 6 * * 1-5"}, {}, True),
        ({"cron": "0 6 * * *"}, {"interval": {"every": 1, "period": "days"}}, True),
        ({"cron": "*/5 * * 1-11 *"}, FIVE_MINUTES, True),
        ({"every": "10 min"}, FIVE_MINUTES, True),
    ],
)
def test_other_work_of_a_declared_job_is_imported(make, run, in_code, *, options, fields, warns):
    make("invoices", task=in_code(**options), **fields)

    assert ("'tests.invoices'" in run()[0]) == warns

    assert CronSchedule.objects.get().name == "invoices"


def test_a_task_stays_with_beat_while_its_declared_schedule_is_paused(make, run, in_code):
    task = make("invoices", task=in_code(cron="0 6 * * *"))
    synchronize(registry)
    CronSchedule.objects.update(enabled=False)

    assert "paused" in run()[0]

    task.refresh_from_db()
    assert task.enabled


@pytest.mark.parametrize("dates", [{"start_at": "2100-01-01"}, {"end_at": "2100-01-01"}])
def test_a_task_that_outlasts_a_declared_schedule_is_imported(make, run, in_code, dates):
    name = in_code(cron="@yearly")
    declare_schedule(
        registry.get(name), name="part", cron="0 6 * * *", timezone="Europe/Vienna", **dates
    )
    make("invoices", task=name)

    run()

    assert CronSchedule.objects.get().name == "invoices"


def test_the_dates_of_a_task_are_kept(make, run):
    start, expires = datetime(2100, 1, 1, tzinfo=UTC), datetime(2100, 1, 3, 5, tzinfo=UTC)
    make("campaign", args="[1]", start_time=start, expires=expires)

    assert "from 2100-01-01" in run()[0]

    times = [slot.at.astimezone(UTC) for slot in list_upcoming(CronSchedule.objects.get(), 5)]
    assert times == [start + 5 * HOUR, start + 29 * HOUR]


def seven():
    return 7


def test_a_current_tenant_does_not_change_the_import(make, run, settings):
    settings.PGJOBS = {"CURRENT_TENANT": f"{__name__}.seven"}
    make("sum", args="[1]")

    run()

    assert CronSchedule.objects.get().tenant_id == 0
