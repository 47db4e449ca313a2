"""A job that keeps hitting the default timeout is dead after three hours without saved progress.

The handlers raise JobTimeout themselves, in place of an hour's wait.
"""

from __future__ import annotations

import pytest

from django_pgjobs import Breaker, Snooze, models
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.signals import job_failed
from django_pgjobs.testing import advance, run_jobs
from tests.factories import BreakerFactory

pytestmark = pytest.mark.django_db


def count_runs(at_most=12):
    runs = []
    for _ in range(at_most):
        runs += run_jobs(raise_errors=False)
        advance("2 h")
    return len(runs)


def time_out(context):
    raise JobTimeout


@pytest.mark.quick
def test_a_job_is_dead_at_its_third_timeout_and_a_redrive_gets_three_more(declare):
    job = declare(time_out).enqueue()

    assert count_runs(4) == 3
    assert job.status == "dead"
    assert "3 times" in models.CompletedJob.objects.get().error_message

    job.redrive()
    assert count_runs(4) == 3
    assert job.status == "dead"


def test_the_last_failure_is_signaled_as_such(declare):
    retries = []

    def receive(will_retry, **kwargs):
        retries.append(will_retry)

    job_failed.connect(receive)
    declare(time_out).enqueue()
    count_runs(3)
    job_failed.disconnect(receive)

    assert retries == [True, True, False]


@pytest.mark.parametrize(("timeout", "runs"), [("20 min", 9), ("50 min", 4), ("5 h", 3)])
def test_it_takes_both_three_timeouts_and_three_hours(settings, declare, timeout, runs):
    settings.PGJOBS = {"DEFAULT_TIMEOUT": timeout}
    declare(time_out).enqueue()

    assert count_runs() == runs


@pytest.mark.parametrize(
    ("declared", "passed"),
    [
        ({"timeout": "1 h"}, {}),
        ({"timeout": False}, {}),
        ({"progress_timeout": "1 h"}, {}),
        ({"max_attempts": 25}, {}),
        ({}, {"max_attempts": 10}),
        ({}, {"max_attempts": 30}),
    ],
    ids=str,
)
def test_a_job_that_chooses_its_limits_keeps_its_attempts(declare, declared, passed):
    declare(**declared)(time_out).using(**passed).enqueue()

    assert count_runs(5) == 5


@pytest.mark.parametrize(
    "save",
    [
        lambda context: context.save_cursor(context.claims),
        lambda context: context.step(f"part {context.claims}", int),
    ],
    ids=["cursor", "step"],
)
def test_a_job_that_saves_progress_goes_on(declare, save):
    @declare
    def export(context):
        save(context)
        time_out(context)

    export.enqueue()

    assert count_runs(5) == 5


def save_and_fail(context):
    context.save_cursor(1)
    raise ConnectionError


def fail(context):
    raise ConnectionError


def snooze(context):
    raise Snooze(60)


@pytest.mark.parametrize(("third_run", "runs"), [(fail, 4), (save_and_fail, 6), (snooze, 6)])
def test_only_saved_progress_or_a_snooze_starts_the_count_over(declare, third_run, runs):
    @declare
    def export(context):
        context.progress(1, 2)
        return third_run(context) if context.claims == 3 else time_out(context)

    export.enqueue()

    assert count_runs(7) == runs


def test_a_breaker_that_stays_closed_makes_no_difference(declare):
    declare(breaker=Breaker("bank"))(time_out).enqueue()

    assert count_runs(4) == 3


def test_timeouts_that_an_open_breaker_excuses_do_not_end_the_job(declare):
    @declare(name="pay", breaker=Breaker("bank"))
    def pay(context):
        BreakerFactory(name="bank", state="open", job_names=["pay"])
        time_out(context)

    job = pay.enqueue()
    for _ in range(4):
        models.Breaker.objects.all().delete()
        assert count_runs(1) == 1

    assert job.status != "dead"
