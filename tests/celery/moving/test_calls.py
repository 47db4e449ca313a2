"""``delay()`` and ``apply_async()`` on jobs."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from django.db import models
from django.utils import timezone
from django.utils.translation import gettext_lazy

from django_pgjobs import JobContext
from django_pgjobs.celery import with_delay
from django_pgjobs.exceptions import InvalidHandler, InvalidOption
from django_pgjobs.models import ActiveJob
from tests.app.jobs import add, describe

MINUTE = timedelta(minutes=1)

pytestmark = pytest.mark.django_db


def test_a_job_is_enqueued_as_a_task():
    add_task = with_delay(add)

    first = add_task.delay(1, right=2)
    second = add_task.apply_async((3,), {"right": 4}, queue="mail", priority=7)

    assert ActiveJob.objects.get(id=first.id).payload == {"left": 1, "right": 2}
    row = ActiveJob.objects.get(id=second.id)
    assert (row.payload, row.queue_name, row.priority) == ({"left": 3, "right": 4}, "mail", 7)
    assert add_task(1, 2) == 3


@pytest.mark.parametrize(
    ("options", "start", "latest"),
    [
        ({"countdown": 60}, MINUTE, None),
        ({"countdown": -0.5}, 0 * MINUTE, None),
        ({"expires": 60}, 0 * MINUTE, MINUTE),
        ({"expires": 2 * MINUTE, "countdown": 60}, MINUTE, 2 * MINUTE),
    ],
)
def test_seconds_count_from_now(options, start, latest):
    enqueued = with_delay(describe).apply_async(**options)

    row = ActiveJob.objects.get(id=enqueued.id)
    assert row.scheduled_at - row.created_at == start
    assert row.expires_at == (latest and row.created_at + latest)


def test_tuples_become_lists():
    with_delay(add).delay((1, 2), right=[{"pair": (3, 4)}])

    assert ActiveJob.objects.get().payload == {"left": [1, 2], "right": [{"pair": [3, 4]}]}


def test_keys_lazy_text_and_choices_are_converted_as_by_celery():
    size = models.TextChoices("Size", "LARGE")

    with_delay(add).delay({1: gettext_lazy("hi"), None: 2, 2.5: 3}, right=size.LARGE)

    left = {"1": "hi", "null": 2, "2.5": 3}
    assert ActiveJob.objects.get().payload == {"left": left, "right": "LARGE"}


def test_harmless_options_are_ignored_and_headers_become_meta():
    options = {"ignore_result": True, "retry": False, "serializer": "json", "link": None}

    with_delay(describe).apply_async(headers={"via": ("web",)}, compression="gzip", **options)

    assert ActiveJob.objects.get().meta["data"] == {"via": ["web"]}


def test_apply_calls_the_handler_in_place(declare):
    async def halve(context: JobContext, number):
        return context.attempt, number / 2

    task = with_delay(declare(halve))

    assert task.apply((4,)).get() == (1, 2)
    assert task.apply(kwargs={"number": "four"}).failed()
    with pytest.raises(TypeError):
        task.apply(("four",), throw=True)
    assert not ActiveJob.objects.exists()


def test_datetimes_are_passed_on():
    eta = timezone.now() + MINUTE

    first = with_delay(describe).apply_async(eta=eta, expires=eta + MINUTE)
    second = with_delay(describe).apply_async(eta=eta, expires=180)

    row = ActiveJob.objects.get(id=first.id)
    assert (row.scheduled_at, row.expires_at) == (eta, eta + MINUTE)
    assert ActiveJob.objects.get(id=second.id).expires_at >= eta + 2 * MINUTE


def test_naive_datetimes_are_in_utc(settings):
    settings.TIME_ZONE = "Asia/Tokyo"
    eta = datetime.now(UTC) + MINUTE
    naive = eta.replace(tzinfo=None)

    with_delay(describe).apply_async(eta=naive, expires=naive + MINUTE)

    row = ActiveJob.objects.get()
    assert (row.scheduled_at, row.expires_at) == (eta, eta + MINUTE)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"serializer": "pickle"}, "serializer"),
        ({"contdown": None}, "contdown"),
        ({"link": add}, r"tests\.describe.*'link'.*using\(after="),
        ({"contdown": 3}, "'contdown'.*countdown, eta, expires, queue, priority"),
        ({"countdown": "soon"}, "countdown.*'soon'"),
        ({"countdown": 60, "expires": 60}, r"expires .*timedelta\(0\)"),
    ],
)
def test_unsupported_options_are_rejected(options, message):
    with pytest.raises(InvalidOption, match=message):
        with_delay(describe).apply_async(**options)

    assert not ActiveJob.objects.exists()


def test_the_decorator_must_be_above_job():
    with pytest.raises(InvalidHandler, match=r"@with_delay .*@job"):
        with_delay(lambda: None)


def test_calls_on_commit_enqueue_in_the_transaction():
    with_delay(add).delay_on_commit(1, 2)
    with_delay(add).apply_async_on_commit((1, 2), countdown=60)

    assert ActiveJob.objects.count() == 2


@pytest.mark.parametrize(("theirs", "ours"), [("countdown", "delay"), ("run_after", "at")])
def test_an_option_of_another_library_suggests_ours(theirs, ours):
    with pytest.raises(InvalidOption, match=f"Did you mean '{ours}'"):
        add.using(**{theirs: 1})
