"""A generated value is never silently shared by runs, or different in a job's next attempt."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from datetime import date
from uuid import UUID, uuid4

import pytest
from django.core.management import call_command
from pydantic import BaseModel, Field

from django_pgjobs import operations, schedule
from django_pgjobs.exceptions import InvalidSchedule
from django_pgjobs.models import ActiveJob, CronSchedule, JobAttempt
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import change_schedule

pytestmark = pytest.mark.django_db

KEY = UUID(int=7)


class Payment(BaseModel):
    employee_id: int = 42
    key: UUID = Field(default_factory=uuid4)


@dataclass
class Report:
    day: date = field(default_factory=date.today)


@dataclass
class Transfer:
    def __post_init__(self):
        self.key = uuid4()


@dataclass
class Layout:
    title: str = field(default_factory=str)
    columns: list[str] = field(default_factory=lambda: ["id"])


class Export(BaseModel):
    report: Report = Field(default_factory=Report)


def put(job, value, save=operations.put_schedule):
    save(job, name="mine", cron="@daily", arguments={"value": value})


def run_schedule():
    call_command("pgjobs_schedules", "mine", "--run")
    run_jobs(raise_errors=False)


GENERATED = [
    (list[Payment], [{"employee_id": 42}], "key"),
    (list[Payment], [Payment()], "key"),
    (Report, {}, "day"),
    (Report, Report(), "day"),
    (Export, {}, "day"),
    (Transfer, {}, "key"),
    (Transfer, Transfer(), "key"),
]


@pytest.mark.parametrize("save", [operations.put_schedule, schedule])
@pytest.mark.parametrize(("annotation", "value", "name"), GENERATED)
def test_a_schedule_is_refused(annotated, *, save, annotation, value, name):
    with pytest.raises(InvalidSchedule, match=rf"\.{name} .*context.uid"):
        put(annotated(annotation), value, save)


@pytest.mark.parametrize(
    ("annotation", "value", "wanted"),
    [
        (list[Payment], [{"key": str(KEY)}], [Payment(key=KEY)]),
        (Payment, Payment(key=KEY), Payment(key=KEY)),
        (Export, {"report": {"day": date.max}}, Export(report=Report(date.max))),
        (Layout, {}, Layout()),
        (Layout, Layout(), Layout()),
        (Payment | dict, {}, {}),
    ],
)
def test_explicit_and_constant_values_run(annotated, seen, *, annotation, value, wanted):
    put(annotated(annotation), value)
    run_schedule()

    assert seen == [wanted]


@pytest.mark.parametrize(
    ("schema", "explicit"), [(Payment, {"key": KEY}), (Report, {"day": date.max})]
)
def test_the_defaults_of_a_schema(declare, schema, explicit):
    @declare(schema=schema)
    def handler(**arguments):
        pass

    with pytest.raises(InvalidSchedule, match=schema.__name__):
        operations.put_schedule(handler, name="mine", cron="@daily")
    operations.put_schedule(handler, name="mine", cron="@daily", arguments=explicit)


def test_the_admin_saves_only_an_explicit_value(annotated, seen, admin_client):
    put(annotated(Report), None)
    row = CronSchedule.objects.get()
    refused = change_schedule(admin_client, row, payload=json.dumps({"value": {}}))
    assert "Report.day" in refused.content.decode()

    change_schedule(admin_client, row, payload=json.dumps({"value": {"day": "9999-12-31"}}))
    change_schedule(admin_client, CronSchedule.objects.get(), priority=3)
    run_schedule()
    assert (seen, CronSchedule.objects.get().priority) == ([Report(date.max)], 3)


@pytest.mark.parametrize("kind", [Payment, Transfer])
def test_a_run_waits_if_a_deploy_gives_its_schedule_a_generated_value(annotated, seen, kind):
    put(annotated(dict), {})
    annotated(kind)
    run_schedule()

    assert (seen, ActiveJob.objects.count()) == ([], 1)
    assert "value.key" in JobAttempt.objects.get().error_message


@pytest.mark.parametrize("make", [dict, Payment])
@pytest.mark.parametrize("given", [{}, {"key": KEY}])
def test_upcast_must_give_the_same_object_each_time(annotated, seen, make, given):
    annotated(int).enqueue(1)
    annotated(Payment, payload_version=2, upcast=lambda *_: {"value": make(**given)})
    run_jobs(raise_errors=False)

    assert seen == ([Payment(key=KEY)] if given else [])
    assert JobAttempt.objects.filter(error_message__contains="value.key").exists() != bool(given)


def test_stored_data_without_the_key_does_not_run(annotated, seen):
    annotated(Payment).enqueue(None)
    ActiveJob.objects.update(payload={"value": {"$typed": {"employee_id": 1}}})
    run_jobs(raise_errors=False)

    assert seen == []
    assert "key" in JobAttempt.objects.get().error_message


def test_a_new_field_with_a_repeatable_default_holds_no_job_back(annotated, seen):
    @dataclass
    class Priced(Layout):
        currency: str = field(default_factory=lambda: "EUR")

    annotated(Layout).enqueue(Layout())
    annotated(Priced)
    run_jobs()

    assert seen == [Priced()]
