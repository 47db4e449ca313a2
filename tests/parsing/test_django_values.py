"""Choices, decimals and lazy text give the same result as plain numbers and strings."""

from __future__ import annotations

import json
from decimal import Decimal

import pytest
from django.db.models import IntegerChoices, TextChoices
from django.utils import translation
from django.utils.functional import SimpleLazyObject
from django.utils.translation import gettext_lazy

from django_pgjobs import (
    Breaker,
    JobContext,
    Limit,
    RetryBudget,
    enqueue_batch,
    models,
    operations,
)
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.schedules.declaration import ScheduleOptions
from django_pgjobs.exceptions import InvalidOption
from django_pgjobs.handler.context import reported_progress
from django_pgjobs.operations import Pace, UnfinishedFilter, UnsuccessfulFilter
from django_pgjobs.testing import make_job
from tests.app.jobs import noop

MONDAY = gettext_lazy("Monday")


class Level(IntegerChoices):
    HIGH = 5


class Lane(TextChoices):
    MAIL = "mail"


fives = pytest.mark.parametrize(
    "five",
    [Level.HIGH, Decimal("5.00"), SimpleLazyObject(lambda: 5)],
    ids=["choice", "decimal", "lazy"],
)


def declare(**options):
    def handler(): ...

    return JobDefinition(name="tests.job", function=handler, **options)


def person_with_a_job():
    noop.using(tags=["user:7"]).enqueue()
    return operations.Person(tag="user:7")


@fives
@pytest.mark.parametrize(
    ("make", "names"),
    [
        (declare, ["priority", "max_attempts", "concurrency", "payload_version"]),
        (lambda **options: Limit("api", **options), ["concurrency", "per_second", "cost"]),
        (lambda **options: Breaker("api", **options), ["minimum", "probes"]),
        (RetryBudget, ["ratio", "minimum"]),
        (lambda **options: ScheduleOptions(cron="@daily", **options), ["tenant", "priority"]),
        (UnfinishedFilter, ["tenant", "batch"]),
        (UnsuccessfulFilter, ["tenant", "batch"]),
        (Pace, ["rate", "trial"]),
    ],
    ids=["job", "limit", "breaker", "budget", "schedule", "unfinished", "unsuccessful", "pace"],
)
def test_options_become_plain_numbers(make, names, five):
    made = make(**dict.fromkeys(names, five))

    assert {repr(getattr(made, name)) for name in names} == {"5"}


def test_a_ratio_can_be_a_decimal():
    assert Breaker("api", failure_ratio=Decimal("0.8")).failure_ratio == 0.8


@fives
@pytest.mark.django_db
def test_a_job_is_enqueued_with_their_values(five):
    request = noop.using(queue=Lane.MAIL, priority=five, tenant=five, max_attempts=five)

    row = models.ActiveJob.objects.get(pk=request.enqueue().id)

    assert (row.queue_name, row.priority, row.tenant_id, row.max_attempts) == ("mail", 5, 5, 5)


@pytest.mark.parametrize(
    "value", [Decimal("1.5"), Decimal("sNaN"), Decimal("1e999999"), True], ids=str
)
def test_a_priority_is_still_a_whole_number(value):
    with pytest.raises(InvalidOption, match="priority"):
        noop.using(priority=value)


@fives
@pytest.mark.django_db
def test_operations_take_their_values(five):
    job = noop.enqueue()
    models.Limit.objects.create(pk="api", at_a_time=1)

    operations.prioritize(job, five)
    operations.change_limit("api", concurrency=five)

    assert models.ActiveJob.objects.get().priority == 5
    assert models.Limit.objects.get().at_a_time_override == 5


@pytest.mark.django_db
def test_a_rate_can_be_a_decimal():
    dead = make_job(noop, "dead")

    done = operations.redrive_matching(UnsuccessfulFilter(all=True), rate=Decimal(400))

    assert done.redriven == [dead.pk]


def test_progress_is_stored_in_the_language_of_the_handler():
    context = JobContext(id=1, name="tests.job")
    with translation.override("de"):
        context.progress(Decimal("1.5"), Level.HIGH, MONDAY)

    stored = json.loads(reported_progress(context).encode())

    assert stored == {"current": 1.5, "total": 5, "message": "Montag"}


@pytest.mark.django_db
def test_tags_and_batch_names_can_be_lazy():
    with translation.override("de"):
        enqueue_batch([noop.using(tags=[MONDAY, Lane.MAIL]).prepare()], name=MONDAY)

    assert sorted(models.ActiveJob.objects.get().meta["tags"]) == ["Montag", "mail"]
    assert models.JobBatch.objects.get().name == "Montag"


@pytest.mark.django_db
@pytest.mark.parametrize(
    "act",
    [
        lambda **why: operations.pause(Lane.MAIL, **why),
        lambda **why: operations.pause_job(noop, **why),
        lambda **why: operations.purge(noop.enqueue(), **why),
        lambda **why: operations.move(noop.enqueue(), queue=Lane.MAIL, **why),
        lambda **why: operations.reschedule(noop.enqueue(), delay=60, **why),
        lambda **why: operations.send_message(noop.enqueue(), "go", **why),
        lambda **why: operations.redrive(make_job(noop, "dead"), **why),
        lambda **why: operations.erase(person_with_a_job(), **why),
        lambda **why: operations.start_bulk_action("cancel", UnfinishedFilter(all=True), **why),
    ],
    ids=["pause", "pause_job", "purge", "move", "reschedule", "send", "redrive", "erase", "bulk"],
)
def test_a_reason_can_be_lazy(act):
    with translation.override("de"):
        act(reason=MONDAY)

    assert models.AuditEntry.objects.filter(reason="Montag").exists()


@pytest.mark.parametrize("option", ["queue", "unique_key", "group"])
def test_an_identifier_must_not_depend_on_the_language(option):
    with pytest.raises(InvalidOption, match="lazy text 'Monday'"):
        noop.using(**{option: MONDAY})
