"""The helpers follow time-machine and freezegun."""

from __future__ import annotations

import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import freezegun
import pytest
import time_machine
from django.contrib.auth.models import Group
from django.db import connection
from django.db.models.functions import Now
from django.utils import timezone

from django_pgjobs import Breaker, JobContext, Limit, enqueue_many
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import pause
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.store.connections.placeholders import numbered
from django_pgjobs.store.sql import statement, statement_names
from django_pgjobs.testing import advance, assert_enqueued, make_job, run_jobs
from django_pgjobs.testing.frozen_clock import on_frozen_clock
from tests.app.jobs import Broken, echo, echo_async, fail_once, noop, snooze

pytestmark = pytest.mark.django_db

PAST, FUTURE = datetime(2020, 5, 4, tzinfo=UTC), datetime(2090, 5, 4, tzinfo=UTC)
HOUR, DAY, SECOND = timedelta(hours=1), timedelta(days=1), timedelta(seconds=1)


@contextmanager
def with_time_machine(instant):
    with time_machine.travel(instant, tick=False) as clock:
        yield clock.shift


@contextmanager
def with_freezegun(instant):
    # Otherwise pytest reports durations of decades.
    with freezegun.freeze_time(instant, ignore=["_pytest.timing"]) as clock:
        yield clock.tick


@pytest.fixture(
    params=[
        pytest.param((with_time_machine, PAST), id="time-machine, past"),
        pytest.param((with_freezegun, FUTURE), id="freezegun, future"),
        pytest.param(
            (with_time_machine, FUTURE), id="time-machine, future", marks=pytest.mark.exhaustive
        ),
        pytest.param((with_freezegun, PAST), id="freezegun, past", marks=pytest.mark.exhaustive),
    ]
)
def shift(request):
    """Freeze the clock, and return a function that moves it."""
    freeze, instant = request.param
    with freeze(instant) as shift:
        yield shift


def test_jobs_run_when_the_clock_reaches_their_time(shift):
    noop.using(at=timezone.now() + DAY).enqueue()
    noop.using(delay=DAY).enqueue()
    echo_async.using(delay=DAY, queue="other").enqueue()

    shift(DAY - SECOND)
    assert run_jobs() == []
    shift(SECOND)
    assert len(run_jobs()) == 3


def test_rows_have_the_frozen_time(shift):
    # Enough for COPY.
    enqueue_many(noop.using(delay=DAY).prepare() for _ in range(100))

    assert set(ActiveJob.objects.values_list("created_at", flat=True)) == {timezone.now()}
    assert_enqueued(noop.using(at=timezone.now() + DAY))
    assert make_job(echo, "dead").completed_at == timezone.now()


def test_jobs_expire_by_the_clock(shift):
    echo.using(expires=timezone.now() + DAY).enqueue("in time")
    late = echo.using(expires=timezone.now() + HOUR).enqueue("late")
    shift(2 * HOUR)

    assert [run.result for run in run_jobs()] == ["in time"]
    assert late.status == "cancelled"


def test_frozen_dates_can_be_arguments_and_results(shift):
    value = [timezone.now(), timezone.localdate()]
    echo.enqueue(value)

    assert [run.result for run in run_jobs()] == [value]


def test_a_backoff_elapses(shift):
    fail_once.enqueue()
    run_jobs(raise_errors=False)
    assert run_jobs() == []

    shift(HOUR)

    assert [run.result for run in run_jobs()] == ["done"]


def test_a_job_without_a_backoff_still_runs_once_per_call(shift):
    # A claim that finds nothing looks for jobs that have become due.
    pause("paused")
    noop.using(queue="paused").enqueue()
    snooze.enqueue(0)

    assert [len(run_jobs(max_jobs=2)) for _ in range(2)] == [1, 1]


def test_a_crashed_job_runs_again_at_the_same_instant(shift):
    noop.enqueue()
    run_jobs(crash_after="claim")

    assert [run.attempt for run in run_jobs()] == [2]


def test_a_delayed_job_does_not_hold_up_its_group(shift):
    echo.using(group="a", delay=DAY).enqueue("later")
    echo.using(group="a").enqueue("now")

    assert [run.result for run in run_jobs()] == ["now"]


def test_a_rate_limit_follows_the_clock(shift, declare):
    @declare(limits=[Limit("frozen", per_hour=2)])
    def call() -> None:
        pass

    enqueue_many(call.prepare() for _ in range(3))

    assert len(run_jobs()) == 2
    shift(2 * HOUR)
    assert len(run_jobs()) == 1


@pytest.mark.parametrize("moves_the_clock", [False, True])
def test_small_advances_open_a_rate_limit_exactly_on_time(shift, declare, moves_the_clock):
    @declare(limits=[Limit("frozen", per_hour=1)])
    def call() -> None:
        pass

    enqueue_many(call.prepare() for _ in range(2))
    started = [len(run_jobs())]

    for seconds in (1200, 1200, 1199, 1):
        if moves_the_clock:
            shift(timedelta(seconds=seconds))
        advance(seconds)
        started.append(len(run_jobs()))

    assert started == [1, 0, 0, 0, 1]


def test_a_breaker_opens_and_probes_after_advance(shift, declare):
    @declare(max_attempts=1, breaker=Breaker("frozen", minimum=2, cooldown=HOUR))
    def call() -> None:
        raise Broken

    enqueue_many(call.prepare() for _ in range(3))

    assert len(run_jobs(raise_errors=False)) == 2
    advance(HOUR)
    shift(HOUR)
    assert run_jobs(raise_errors=False) != []


def test_a_timeout_is_measured_in_real_time(shift, declare):
    @declare(timeout=timedelta(milliseconds=50))
    def hang() -> None:
        for _ in range(2_000):
            time.sleep(0.01)

    hang.enqueue()

    with pytest.raises(JobTimeout):
        run_jobs()


@pytest.mark.parametrize("first", ["shift", "advance"])
def test_the_same_time_span_passes_once_for_both_kinds_of_time_travel(shift, first):
    for hours in (1, 2, 3):
        echo.using(delay=hours * HOUR).enqueue(hours)

    for hours in (1, 2):
        for move in (shift, advance) if first == "shift" else (advance, shift):
            move(HOUR)
        assert [run.result for run in run_jobs()] == [hours]


def test_different_time_spans_add_up(shift):
    noop.using(delay=3 * HOUR).enqueue()

    shift(HOUR)
    advance(2 * HOUR)

    assert len(run_jobs()) == 1


def test_schedules_fire_from_the_frozen_time(declare, shift):
    @declare(cron="0 6 * * *", timezone="UTC")
    def report(context: JobContext) -> str:
        return context.slot.at.isoformat()

    synchronize(registry)
    start = timezone.now()

    for day in range(2):
        advance(DAY, schedules=[report])
        (run,) = run_jobs()
        assert datetime.fromisoformat(run.result) == start + day * DAY + 6 * HOUR


def test_a_job_from_before_the_freeze_becomes_due():
    noop.using(delay=DAY).enqueue()

    with time_machine.travel(timezone.now() + 2 * DAY):
        assert len(run_jobs()) == 1


def test_the_project_s_queries_keep_the_server_s_clock():
    Group.objects.create(name="one")

    with time_machine.travel(PAST):
        assert Group.objects.annotate(now=Now()).get().now.year > PAST.year


def test_every_statement_is_still_valid_on_a_frozen_clock():
    connection.ensure_connection()
    with time_machine.travel(PAST):
        texts = {name: on_frozen_clock(statement(name), {})[0] for name in statement_names()}

    for name, text in texts.items():
        result = connection.connection.pgconn.prepare(b"", numbered(text)[0])
        assert not result.error_message, name
