"""The Python API takes seconds and text for durations, and ids as people paste them."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs import (
    Backoff,
    Breaker,
    Retry,
    RetryBudget,
    Snooze,
    get_job,
    monitoring,
    operations,
)
from django_pgjobs.definitions.retries import chosen_delay
from django_pgjobs.exceptions import InvalidHandler, InvalidOption, OperationError
from django_pgjobs.models import ActiveJob, QueueConfig
from django_pgjobs.outbox.deadlines import parse_timeout
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.options import parse_queues
from tests import factories
from tests.app.jobs import noop

MINUTE = timedelta(minutes=1)

forms = pytest.mark.parametrize("minute", [60, 60.0, "60", "1 min"], ids=repr)


def handler(context, number=0):
    pass


@forms
def test_declarations_take_seconds_and_text(declare, minute):
    names = ("timeout", "progress_timeout", "backoff", "debounce", "debounce_at_most")

    first = declare(name="a", **dict.fromkeys(names, minute))(handler).definition
    second = declare(name="b", unique_for=minute)(handler).definition

    assert {getattr(first, name) for name in names} == {MINUTE}
    assert first.key_policy.at_most == second.key_policy.period == MINUTE
    assert Backoff(base=minute, cap=minute) == Backoff(base=MINUTE, cap=MINUTE)
    assert Breaker("a", period=minute, cooldown=minute) == Breaker("a", cooldown=MINUTE)
    assert RetryBudget(period=minute).period == MINUTE
    assert parse_timeout(minute) == 60


@forms
def test_retries_take_seconds_and_text(minute):
    assert Retry(delay=minute).delay == Snooze(minute).delay == MINUTE
    assert chosen_delay(lambda attempt, error: minute, 1, ValueError()) == MINUTE


@forms
def test_enqueues_and_operations_take_seconds_and_text(db, minute):
    job = noop.using(delay=minute, expires=minute).enqueue()

    row = ActiveJob.objects.get()
    assert row.expires_at - row.scheduled_at == MINUTE
    assert row.scheduled_at - row.created_at >= MINUTE
    assert operations.reschedule(job, delay=minute).rescheduled == [job.id]
    operations.set_target("email", minute)
    assert QueueConfig.objects.get(queue_name="email").target == MINUTE
    assert monitoring.error_groups(minute) == []


def test_a_point_in_time_may_be_text(db):
    options = noop.using(at="2100-01-01 08:00", expires="Jan 2, 2100").options
    operations.pause("email", until="in 2 hours")

    assert options.at == datetime(2100, 1, 1, 8, tzinfo=UTC)
    assert options.expires == datetime(2100, 1, 2, tzinfo=UTC)
    assert noop.using(expires="3600").options.expires == 60 * MINUTE
    with pytest.raises(OperationError, match="'soon'"):
        operations.pause("email", until="soon")


@pytest.mark.parametrize("value", [True, "1:30", 1_800_000_000])
def test_a_doubtful_duration_is_rejected(declare, value):
    with pytest.raises(InvalidOption, match=f"expires: .*{value}"):
        noop.using(expires=value)
    for option in ("timeout", "backoff"):
        with pytest.raises(InvalidHandler, match=f"{option}: .*{value}"):
            declare(**{option: value})(handler)
    with pytest.raises(InvalidHandler, match=f"cooldown: .*{value}"):
        Breaker("a", cooldown=value)


def test_an_id_may_be_pasted(db):
    first, second = factories.pending_job().pk, factories.pending_job().pk

    assert get_job(f"#{first}").id == first
    assert monitoring.diagnose(f"job {first},").status == "pending"
    assert sorted(operations.cancel(f"#{first}, #{second}").cancelled) == [first, second]
    with pytest.raises(OperationError, match="ambiguous"):
        operations.cancel("1,317")


def test_a_queue_name_may_contain_colons(db):
    job = noop.using(queue="tenant:42").enqueue()

    assert parse_queues("tenant:42 = 3, shop:email,") == {"tenant:42": 3, "shop:email": 1}
    assert [run.id for run in run_jobs()] == [job.id]
