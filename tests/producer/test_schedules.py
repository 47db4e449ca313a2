"""Schedules in code are declared and validated at import time."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from decimal import Decimal
from io import StringIO

import pytest
from django.core.management import call_command

from django_pgjobs import job, schedule
from django_pgjobs.commands import schedule_command
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidHandler, InvalidSchedule
from django_pgjobs.models import CronSchedule

pytestmark = pytest.mark.quick

HOUR = timedelta(hours=1)


@pytest.fixture(autouse=True)
def own_registry(monkeypatch):
    monkeypatch.setattr(registry, "_definitions", {})
    monkeypatch.setattr(registry, "_schedules", {})


def report(kind: str = "long", amount: Decimal | None = None) -> None:
    """Do nothing."""


def test_a_job_may_have_a_schedule():
    job(name="shop.report", cron="0 6 * * *", timezone="Europe/Berlin", overlap="skip")(report)

    (declared,) = registry.schedules
    assert (declared.name, declared.job_name) == ("shop.report", "shop.report")
    assert (declared.options.cron, declared.options.timezone) == ("0 6 * * *", "Europe/Berlin")
    assert (declared.options.overlap, declared.payload) == ("skip", "{}")


def test_a_job_may_have_several():
    made = job(name="shop.report", cron="@daily", queue="own", payload_version=2)(report)
    schedule(
        made,
        name="weekly report",
        cron="0 6 * * 1",
        arguments={"kind": "short", "amount": Decimal("1.5")},
        tenant=7,
        priority=3,
        max_attempts=1,
        catch_up="collapse",
        catch_up_limit=10,
        jitter=HOUR,
    )

    daily, weekly = registry.schedules
    assert daily.key == ("shop.report", 0)
    assert weekly.key == ("weekly report", 7)
    assert weekly.payload == '{"kind":"short","amount":{"$decimal":"1.5"}}'
    assert (weekly.payload_version, weekly.options.queue) == (2, "own")
    assert (weekly.options.priority, weekly.options.max_attempts) == (3, 1)


def test_a_module_may_be_imported_twice():
    for _ in range(2):
        job(name="shop.report", cron="@daily")(report)

    assert len(registry.schedules) == 1


def test_two_schedules_need_two_names():
    made = job(name="shop.report", cron="@daily")(report)

    with pytest.raises(InvalidSchedule, match=r"'shop\.report'.*schedule\(…, name=…\)"):
        schedule(made, cron="@weekly")


@pytest.mark.parametrize(
    ("options", "pattern"),
    [
        ({"cron": "60 * * * *"}, r"cron.*'60 \* \* \* \*'"),
        ({"cron": "0 0 30 2 *"}, r"cron.*'0 0 30 2 \*'"),
        ({"timezone": "Mars/Olympus"}, "time zone 'Mars/Olympus'"),
        ({"timezone": ""}, "time zone ''"),
        ({"name": ""}, "name .* 255 .*''"),
        ({"name": "x" * 256}, "name .* 255 .*'xxx"),
        ({"arguments": {"knd": "short"}}, "'shop.report'.*'knd'.*'kind'"),
        ({"arguments": {"kind": b"x"}}, r"'shop.report'.* kind .*\bbytes\b"),
        ({"arguments": ["short"]}, "'shop.report'.* arguments .*dict.*list"),
        ({"catch_up": "all"}, "catch_up .*skip, catch_up, collapse.*'all'"),
        ({"catch_up_limit": 0}, r"catch_up_limit .* 1000\b.* 0\b"),
        ({"catch_up_limit": True}, r"catch_up_limit .* 1000\b.* True"),
        ({"overlap": "no"}, "overlap .*allow, skip, queue_one.*'no'"),
        ({"catch_up": "catch_up", "overlap": "skip"}, "catch_up='catch_up'.*overlap='allow'"),
        ({"jitter": "1:30"}, "jitter.*1:30"),
        ({"jitter": timedelta(days=2)}, "jitter .* 24 hours.*days=2"),
        ({"expires": "soon"}, "expires.*soon"),
        ({"tenant": "7"}, "tenant .* 63 .*'7'"),
        ({"queue": "a b"}, "queue .* 63 .*'a b'"),
        ({"priority": 10**6}, "priority .* 32767.* 1000000"),
        ({"max_attempts": 0}, r"max_attempts .* 10000\b.* 0\b"),
        ({"timezon": "UTC"}, "'timezon'.*'timezone'"),
    ],
)
def test_an_invalid_option_is_rejected_at_import(options, pattern):
    made = job(name="shop.report")(report)

    with pytest.raises(InvalidSchedule, match=pattern):
        schedule(made, **{"cron": "@daily", **options})

    assert registry.schedules == []


def test_schedule_options_require_cron():
    with pytest.raises(InvalidSchedule, match="needs cron, such as cron='0 6"):
        job(name="shop.report", timezone="UTC")(report)


@pytest.mark.parametrize("timing", ["cron", "every"])
def test_none_declares_no_schedule(timing, caplog):
    options = {timing: None, "timezone": "Europe/Berlin", "overlap": "skip", "jitter": 5}

    made = job(name="shop.report", **options)(report)
    schedule(made, name="long", arguments={"kind": "long"}, **options)
    command = schedule_command("clearsessions", **options)

    assert registry.schedules == []
    assert registry.get(made.name) is made.definition
    assert registry.get(command.name) is command.definition
    assert not caplog.records


def test_none_leaves_the_other_timing_alone():
    made = job(name="shop.report", cron=None, every=HOUR)(report)
    schedule(made, name="daily", cron="@daily", every=None)

    assert {one.name for one in registry.schedules} == {"shop.report", "daily"}


@pytest.mark.parametrize("options", [{}, {"cron": ""}, {"cron": None, "time_zone": "UTC"}])
def test_a_forgotten_timing_or_a_typo_is_still_rejected(options):
    made = job(name="shop.report")(report)

    with pytest.raises(InvalidSchedule):
        schedule(made, **options)


@pytest.mark.django_db
def test_syncing_stops_a_schedule_that_has_become_none():
    for cron in ("@daily", None):
        registry._definitions.clear()
        registry._schedules.clear()
        job(name="shop.report", cron=cron)(report)
        call_command("pgjobs_schedules", "--sync", stdout=StringIO())

        is_removed = CronSchedule.objects.get(name="shop.report").removed_at is not None
        assert is_removed is (cron is None)


def test_a_job_that_needs_arguments_needs_a_schedule_that_has_them():
    def send(address: str) -> None:
        """Do nothing."""

    with pytest.raises(InvalidSchedule, match="missing a required argument: 'address'"):
        job(name="shop.send", cron="@daily")(send)


def test_only_jobs_have_schedules():
    with pytest.raises(InvalidSchedule, match=r"schedule\(\).*@job"):
        schedule(report, cron="@daily")


def test_a_misspelled_job_option_gets_a_suggestion():
    with pytest.raises(InvalidHandler, match="Did you mean 'cron'"):
        job(name="shop.report", crn="@daily")(report)


def test_a_schedule_stores_its_expiry_and_a_priority_of_zero():
    schedule(job(priority=5)(report), cron="@daily", priority=0, expires="1 hour")

    (declared,) = registry.schedules
    columns = declared.columns(default_timezone="UTC")
    assert (columns["priority"], columns["expires"]) == (0, HOUR)


def test_the_expiry_of_a_schedule_must_be_positive():
    with pytest.raises(InvalidSchedule, match="expires"):
        job(cron="@daily", expires=0)(report)


@pytest.mark.parametrize(
    "options",
    [
        {"every": HOUR, "start_at": datetime(2030, 1, 1, tzinfo=UTC)},
        {"cron": "@daily", "catch_up": "catch_up", "catch_up_limit": 5},
        {"cron": "@daily", "jitter": HOUR, "expires": 2 * HOUR},
    ],
)
def test_the_decorator_passes_its_schedule_options_on(options, caplog):
    job(**options)(report)

    (declared,) = registry.schedules
    assert {name: getattr(declared.options, name) for name in options} == options
    assert caplog.messages == []
