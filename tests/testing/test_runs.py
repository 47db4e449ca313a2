"""Jobs run in the test's own thread and transaction, as a worker runs them."""

from __future__ import annotations

import traceback
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from itertools import count

import pytest
import time_machine
from asgiref.sync import async_to_sync, sync_to_async
from django.contrib.auth.models import Group
from django.db import IntegrityError, connection, transaction
from django.utils import translation

from django_pgjobs import (
    Backoff,
    Breaker,
    Cancel,
    JobContext,
    Limit,
    Retry,
    Snooze,
    enqueue_batch,
    enqueue_many,
    models,
    signals,
)
from django_pgjobs.exceptions import JobTimeout, LeaseLost, UnknownJob
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import actions
from django_pgjobs.states import JobStatus, Outcome
from django_pgjobs.testing import JobRun, advance, assert_enqueued, enqueued, run_jobs, runs
from django_pgjobs.testing.session import CallersSession
from tests import factories
from tests.app.jobs import Broken, add, echo, echo_async, fail, fail_once, noop

pytestmark = pytest.mark.usefixtures("both_kinds")


def names():
    return sorted(Group.objects.values_list("name", flat=True))


def outcomes(runs):
    """Return how attempts have ended, and what their jobs are now."""
    return [(run.outcome.value, run.job.status) for run in runs]


def test_a_job_runs_and_is_finished():
    job = add.using(tenant=7).enqueue(1, right=2)

    runs = run_jobs()

    assert runs == [
        JobRun(
            id=job.id,
            name="tests.add",
            arguments={"left": 1, "right": 2},
            attempt=1,
            outcome=Outcome.COMPLETED,
        )
    ]
    assert runs[0].result == 3
    assert enqueued(add) == []
    assert runs[0].job.tenant_id == 7


def test_nothing_runs_where_nothing_is_enqueued():
    assert run_jobs() == []


def test_jobs_of_all_queues_and_tenants_run():
    for queue, tenant in [("one", 0), ("two", 1), ("two", 2), ("default", 3)]:
        echo.using(queue=queue, tenant=tenant).enqueue([queue, tenant])

    runs = run_jobs()

    assert sorted(run.arguments["value"] for run in runs) == [
        ["default", 3],
        ["one", 0],
        ["two", 1],
        ["two", 2],
    ]


def test_jobs_run_that_jobs_enqueue(declare):
    @declare
    def split(number: int) -> None:
        for part in range(number):
            split.enqueue(part)

    split.enqueue(3)

    assert len(run_jobs()) == 8


def test_jobs_that_enqueue_forever_are_an_error(declare, monkeypatch):
    monkeypatch.setattr(runs, "MOST_RUNS", 10)

    @declare
    def again() -> None:
        again.enqueue()

    again.enqueue()

    with pytest.raises(AssertionError, match=" 10 jobs"):
        run_jobs()
    with pytest.raises(AssertionError, match=" 3 jobs"):
        run_jobs(max_jobs=3)


def test_jobs_that_were_waiting_are_not_taken_for_a_loop(monkeypatch):
    monkeypatch.setattr(runs, "MOST_RUNS", 2)
    enqueue_many(noop.prepare() for _ in range(5))

    assert len(run_jobs()) == 5


def test_exactly_max_jobs_may_run():
    noop.enqueue()

    assert len(run_jobs(max_jobs=1)) == 1


@pytest.mark.parametrize("value", [0, "10"])
def test_max_jobs_must_be_a_positive_integer(value):
    with pytest.raises(ValueError, match=repr(value)):
        run_jobs(max_jobs=value)


# Failures


def test_a_failure_fails_the_test_at_the_line_of_the_handler():
    fail.enqueue(message="no")

    with pytest.raises(Broken, match="no") as caught:
        run_jobs()

    frames = traceback.extract_tb(caught.value.__traceback__)
    # This test, run_jobs, and the handler.
    assert [frame.name for frame in frames[-2:]] == ["run_jobs", "fail"]
    (note,) = caught.value.__notes__
    for value in ("attempt 1", "tests.fail", "{'message': 'no'}", "raise_errors=False"):
        assert value in note


def test_a_failure_does_not_quote_large_arguments_in_full():
    fail.enqueue(message="y" * 10_000)

    with pytest.raises(Broken) as caught:
        run_jobs()

    assert len(caught.value.__notes__[0]) < 1000


def test_a_failure_can_be_inspected():
    fail.enqueue(message="no")
    noop.enqueue()

    (failed, succeeded) = run_jobs(raise_errors=False)

    assert outcomes([failed, succeeded]) == [("failed", "failed"), ("completed", "completed")]
    assert str(failed.error) == "no"
    assert failed.result is None


def test_a_job_fails_until_it_is_dead():
    fail.enqueue()

    assert outcomes(run_jobs(raise_errors=False)) == [("failed", "failed")]
    assert run_jobs() == []
    advance("1h")
    assert outcomes(run_jobs(raise_errors=False)) == [("failed", "dead")]
    advance("1d")
    assert run_jobs() == []


def test_a_failed_job_waits_for_the_longest_backoff(declare):
    @declare(backoff=Backoff(base=timedelta(hours=1), cap=timedelta(hours=3)), max_attempts=9)
    def fail_always() -> None:
        raise Broken

    fail_always.enqueue()

    for hours in (1, 2, 3, 3):
        assert len(run_jobs(raise_errors=False)) == 1
        advance(timedelta(hours=hours) - timedelta(minutes=1))
        assert run_jobs() == []
        advance("1 minute")


def test_a_second_attempt_may_succeed():
    fail_once.enqueue()
    run_jobs(raise_errors=False)
    advance("1h")

    (run,) = run_jobs()

    assert (run.attempt, run.outcome, run.result) == (2, Outcome.COMPLETED, "done")


def test_a_job_resumes_from_its_cursor_after_a_crash(declare):
    @declare
    def steps(context: JobContext) -> None:
        for number in range(context.cursor or 0, 3):
            with transaction.atomic():
                Group.objects.create(name=f"{number} by attempt {context.attempt}")
                context.save_cursor(number + 1)
            if number == 1 and context.attempt == 1:
                raise Broken

    steps.enqueue()
    run_jobs(raise_errors=False)
    advance("1 hour")
    run_jobs(crash_after="handler")
    (run,) = run_jobs()

    assert run.outcome == Outcome.COMPLETED
    assert names() == ["0 by attempt 1", "1 by attempt 1", "2 by attempt 2"]


def test_no_job_runs_twice_in_one_call(declare):
    @declare(backoff=timedelta(0), max_attempts=5)
    def hasty() -> None:
        raise Broken

    hasty.enqueue()

    assert len(run_jobs(raise_errors=False)) == 1
    assert len(run_jobs(raise_errors=False)) == 1


@pytest.mark.parametrize(
    ("ending", "expected"),
    [
        (Snooze(timedelta(hours=1)), ("snoozed", "retryable")),
        (Cancel("Not needed."), ("cancelled", "cancelled")),
    ],
    ids=["snooze", "cancel"],
)
def test_a_handler_that_chooses_its_ending_fails_no_test(declare, ending, expected):
    @declare
    def choose() -> None:
        raise ending

    choose.enqueue()

    assert outcomes(run_jobs()) == [expected]


def test_a_handler_that_asks_for_another_attempt_has_failed(declare):
    @declare
    def wait() -> None:
        raise Retry("Not yet.", delay=timedelta(hours=1))

    wait.enqueue()

    with pytest.raises(Retry, match=r"Not yet\."):
        run_jobs()
    advance("59m")
    assert run_jobs() == []
    advance("1m")
    assert outcomes(run_jobs(raise_errors=False)) == [("failed", "failed")]


def test_an_undeclared_job_is_an_error():
    factories.pending_job(job_name="tests.nop")

    with pytest.raises(UnknownJob, match=r"'tests\.noop'"):
        run_jobs()


def test_an_interrupt_ends_the_test(declare):
    @declare
    def interrupt() -> None:
        raise KeyboardInterrupt

    interrupt.enqueue()

    with pytest.raises(KeyboardInterrupt):
        run_jobs(raise_errors=False)


def test_timeouts_are_enforced(declare):
    @declare(timeout=timedelta(milliseconds=1))
    def endless() -> None:
        for _ in count():
            pass

    endless.enqueue()

    with pytest.raises(JobTimeout):
        run_jobs()


# Time


def test_a_delayed_job_waits():
    noop.using(delay=timedelta(hours=2)).enqueue()

    assert run_jobs() == []
    advance("119m")
    assert run_jobs() == []
    advance("1m")
    assert len(run_jobs()) == 1


def test_a_delay_counts_from_the_present_also_after_time_has_passed():
    advance("1d")
    noop.using(delay=timedelta(hours=1)).enqueue()

    assert run_jobs() == []


def test_an_expired_job_is_cancelled():
    job = noop.using(expires=timedelta(hours=1)).enqueue()
    advance("1h")

    assert run_jobs() == []
    assert ActiveJob.objects.history_of(job.id).job.status == JobStatus.CANCELLED


def test_a_delay_counts_from_a_frozen_clock():
    with time_machine.travel(datetime(2001, 1, 1, tzinfo=UTC), tick=False):
        noop.enqueue()
        noop.using(delay=timedelta(hours=1)).enqueue()

        assert len(run_jobs()) == 1


# Database access in handlers


def test_the_writes_of_a_failed_handler_are_kept(declare):
    @declare
    def half() -> None:
        Group.objects.create(name="half")
        raise Broken

    half.enqueue()

    run_jobs(raise_errors=False)

    assert names() == ["half"]


def test_jobs_still_run_after_prepared_statements_are_dropped(declare):
    @declare
    def forget() -> None:
        with connection.cursor() as cursor:
            # As psycopg does at a rollback.
            cursor.connection._prepared.clear()
            cursor.execute("DEALLOCATE ALL")

    forget.enqueue()

    assert outcomes(run_jobs()) == [("completed", "completed")]


def test_two_sessions_on_one_connection_prepare_a_statement_once(db):
    first, second = CallersSession("default"), CallersSession("default")
    connection.cursor().execute("DEALLOCATE ALL")
    assert first.count_blocked() == second.count_blocked() == 0

    assert first.count_unfinished() == second.count_unfinished() == 0


@pytest.mark.parametrize(("pause", "status"), [("2h", "cancelled"), ("30m", "failed")])
def test_a_job_that_fails_after_its_expiry_ends_in_the_same_call(declare, pause, status):
    @declare
    def send_code(context: JobContext) -> None:
        raise Snooze(60) if context.claims == 1 else Broken

    @declare
    def clean_up() -> None: ...

    job = send_code.using(expires="1h").enqueue()
    dependent = clean_up.using(after_ended=job).enqueue()
    run_jobs()
    advance(pause)

    run_jobs(raise_errors=False)

    assert job.status == status
    assert dependent.status == ("completed" if status == "cancelled" else "blocked")


def test_a_failed_atomic_handler_is_rolled_back(declare):
    @declare(atomic=True)
    def half(*, fails: bool) -> None:
        Group.objects.create(name=f"fails: {fails}")
        if fails:
            raise Broken

    half.enqueue(fails=True)
    half.enqueue(fails=False)

    runs = run_jobs(raise_errors=False)

    assert outcomes(runs) == [("failed", "failed"), ("completed", "completed")]
    assert names() == ["fails: False"]


def test_an_error_of_the_database_does_not_end_the_test(declare):
    @declare
    def twice() -> None:
        Group.objects.create(name="one")
        Group.objects.create(name="one")

    twice.enqueue()

    with pytest.raises(IntegrityError):
        run_jobs()
    assert names() == ["one"]


def test_on_commit_callbacks_run(declare):
    @declare
    def commit() -> None:
        with transaction.atomic():
            transaction.on_commit(noop.enqueue)

    commit.enqueue()

    assert [run.name for run in run_jobs()][1:] == ["tests.noop"]


def test_a_coroutine_uses_the_transaction_of_the_test(declare):
    Group.objects.create(name="seen")

    @declare
    async def copy(context: JobContext) -> list[str]:
        found = [group.name async for group in Group.objects.all()]
        await Group.objects.acreate(name="new")
        await noop.aenqueue()
        return found

    copy.enqueue()

    runs = run_jobs()

    assert runs[0].result == ["seen"]
    assert names() == ["new", "seen"]
    assert len(runs) == 2


def test_a_test_that_is_a_coroutine_can_run_jobs():
    @async_to_sync
    async def test():
        await echo_async.aenqueue(1)
        await echo.aenqueue(2)
        return await sync_to_async(run_jobs)()

    assert [run.arguments["value"] for run in test()] == [1, 2]


def test_a_test_counts_the_queries_of_handlers(declare, django_assert_num_queries):
    @declare
    def read() -> None:
        names()

    read.enqueue()
    read.enqueue()

    with django_assert_num_queries(2):
        run_jobs()


# The handler's environment


def test_a_handler_does_not_see_the_context_of_the_test(declare):
    variable = ContextVar("variable", default="usual")

    @declare
    def tell() -> list[str]:
        return [variable.get(), translation.get_language()]

    tell.enqueue()
    variable.set("of the test")

    with translation.override("de"):
        (run,) = run_jobs()

    assert run.result == ["usual", "en-us"]


def double(get_result):
    """Middleware that doubles each result."""
    return lambda context: 2 * get_result(context)


def test_middleware_is_around_every_handler(settings):
    settings.PGJOBS = {"MIDDLEWARE": [f"{__name__}.double"]}
    echo.enqueue(4)
    echo_async.enqueue(5)

    assert [run.result for run in run_jobs()] == [8, 10]


def test_signals_are_sent():
    seen = []

    def note(signal, **named):
        seen.append(named["context"].id)

    job = noop.enqueue()
    signals.job_started.connect(note)
    try:
        run_jobs()
    finally:
        signals.job_started.disconnect(note)

    assert seen == [job.id]


# Pauses and gates


def test_a_paused_queue_stays_as_it_is():
    actions.pause(None, "default")
    noop.enqueue()

    assert run_jobs() == []
    actions.resume(None, "default")
    assert len(run_jobs()) == 1


def test_a_tenant_with_a_cap_has_its_jobs_run_one_after_the_other():
    factories.TenantConfigFactory(tenant_id=1, max_concurrent_jobs=1)
    factories.TenantConfigFactory(tenant_id=2, max_concurrent_jobs=0)
    for tenant in (1, 1, 2, 3):
        noop.using(tenant=tenant).enqueue()

    assert len(run_jobs()) == 3
    assert len(enqueued(noop.using(tenant=2))) == 1


def test_a_breaker_blocks_jobs_until_it_is_closed(declare):
    @declare(breaker="bank")
    def pay() -> None:
        pass

    pay.enqueue()
    actions.open_breaker(None, "bank")

    assert run_jobs() == []
    actions.close_breaker(None, "bank")
    assert len(run_jobs()) == 1


@pytest.mark.slow
def test_a_breaker_opens_and_closes_by_the_outcomes_of_its_jobs(declare):
    answers = iter([False, False, True, True, True, True])

    @declare(breaker=Breaker(name="bank", minimum=2))
    def pay() -> None:
        if not next(answers):
            raise ConnectionError

    enqueue_many([pay.prepare()] * 4)

    failed = [run_jobs(raise_errors=False), run_jobs()]
    advance("1 minute")

    assert [len(runs) for runs in failed] == [2, 0]
    # One is the probe, and lets the others through.
    assert outcomes(run_jobs()) == [("completed", "completed")] * 4


@pytest.mark.exhaustive
def test_no_job_dies_of_an_outage_behind_a_breaker(declare):
    is_up = False

    @declare(max_attempts=3, breaker=Breaker(name="bank", cooldown=timedelta(seconds=30)))
    def pay() -> None:
        if not is_up:
            raise ConnectionError

    enqueue_many(pay.prepare() for _ in range(20))
    for _ in range(60):
        run_jobs(raise_errors=False)
        # Longer than the longest wait between two probes.
        advance("15 minutes")
    assert models.JobAttempt.objects.count() > 60
    assert models.CompletedJob.objects.count() == 0

    is_up = True
    for _ in range(5):
        run_jobs()
        advance("1 hour")

    assert set(models.CompletedJob.objects.values_list("status", flat=True)) == {"completed"}
    assert models.CompletedJob.objects.count() == 20


def test_old_failures_no_longer_count_for_a_breaker(declare):
    @declare(breaker=Breaker(name="bank", minimum=2))
    def pay() -> None:
        raise ConnectionError

    pay.enqueue()

    for _ in range(2):
        assert len(run_jobs(raise_errors=False)) == 1
        advance("1 hour")

    assert models.Breaker.objects.get(name="bank").state == "closed"


def test_jobs_of_a_group_run_in_order_and_those_of_a_limit_run_all(declare):
    done = []

    @declare(group_by="account", concurrency=1)
    def book(account: int, number: int) -> None:
        done.append(number)

    enqueue_many(
        book.using(priority=number).prepare(account=number % 2, number=number)
        for number in range(6)
    )

    assert len(run_jobs()) == 6
    assert [number for number in done if number % 2] == [1, 3, 5]


def test_jobs_run_after_their_dependencies(declare):
    @declare
    def total(context: JobContext) -> int:
        return sum(parent.result for parent in context.parents)

    @declare
    def split(context: JobContext, numbers: list[int]) -> int:
        for number in numbers[1:]:
            split.using(batch=context.batch).enqueue([number])
        return numbers[0]

    last = enqueue_batch([split.prepare([1, 2, 3])], on_success=total.prepare())
    noop.using(after=last).enqueue()

    runs = run_jobs()

    assert [run.name for run in runs].count(split.name) == 3
    assert next(run.result for run in runs if run.name == total.name) == 6
    assert len(runs) == 5


def test_a_rate_limit_frees_up_as_time_passes(declare):
    @declare(limits=Limit("bank", per_minute=2))
    def pay() -> None:
        pass

    enqueue_many([pay.prepare()] * 3)

    assert len(run_jobs()) == 2
    advance("1 minute")
    assert len(run_jobs()) == 1


@pytest.mark.parametrize("by", [(), "account"])
def test_a_rate_limit_stays_closed_for_its_whole_period(declare, by):
    @declare(limits=[Limit("bank", per_second=5), Limit("bank daily", per_day=1, by=by)])
    def pay(account: int) -> None:
        pass

    enqueue_many([pay.prepare(7)] * 2)

    assert len(run_jobs()) == 1
    advance("23h 40m")
    assert run_jobs() == []
    advance("20m")
    assert len(run_jobs()) == 1


def test_a_handler_may_cancel_its_own_job(declare):
    @declare
    def cancel_itself(context: JobContext) -> None:
        actions.cancel(None, [context.id])

    cancel_itself.enqueue()

    assert outcomes(run_jobs()) == [("completed", "completed")]


def test_a_job_that_is_gone_when_its_handler_ends_is_an_error(declare):
    @declare
    def vanish(context: JobContext) -> None:
        ActiveJob.objects.filter(pk=context.id).delete()

    vanish.enqueue()

    with pytest.raises(LeaseLost, match="lease"):
        run_jobs()


# Crashes


@pytest.mark.parametrize(("point", "times"), [("claim", 1), ("handler", 2)])
def test_a_job_whose_worker_dies_runs_again(declare, point, times):
    @declare
    def append() -> None:
        Group.objects.create(name=f"run {Group.objects.count()}")

    append.enqueue()

    (lost,) = run_jobs(crash_after=point)
    (again,) = run_jobs()

    assert [lost.outcome, again.outcome] == ["lost", "completed"]
    assert (lost.attempt, again.attempt) == (1, 2)
    assert len(names()) == times


def test_a_job_whose_workers_die_one_after_the_other_runs_again_at_once():
    add.using(max_attempts=9).enqueue(1)

    for _ in range(2):
        run_jobs(crash_after="claim")

    assert len(run_jobs()) == 1


def test_what_an_atomic_job_has_done_is_lost_with_its_worker(declare):
    @declare(atomic=True)
    def append() -> None:
        Group.objects.create(name=f"run {Group.objects.count()}")

    append.enqueue()

    run_jobs(crash_after="handler")
    assert names() == []
    run_jobs()

    assert names() == ["run 0"]


def test_a_handler_that_fails_before_the_crash_fails_the_test():
    fail.enqueue()

    with pytest.raises(Broken):
        run_jobs(crash_after="handler")


def test_every_job_of_a_worker_that_dies_runs_again():
    noop.enqueue()
    add.enqueue(1)

    assert [run.name for run in run_jobs(crash_after="handler")] == ["tests.noop", "tests.add"]

    # It isn't known which job killed the worker, so neither attempt is counted.
    assert [run.attempt for run in run_jobs()] == [1, 1]


def test_receivers_are_notified_of_the_lost_attempt():
    lost = []

    def note(*, attempt, **named):
        lost.append(attempt.id)

    job = noop.enqueue()
    run_jobs(crash_after="claim")
    signals.attempt_lost.connect(note)
    try:
        run_jobs()
    finally:
        signals.attempt_lost.disconnect(note)

    assert lost == [job.id]


def test_crash_after_requires_a_due_job():
    noop.using(delay=timedelta(hours=1)).enqueue()

    with pytest.raises(AssertionError, match="crash_after"):
        run_jobs(crash_after="claim")


def test_a_worker_that_is_alive_keeps_its_job():
    factories.running_job()

    assert run_jobs() == []
    advance("5m")
    assert len(run_jobs()) == 1


def test_a_failed_job_is_still_enqueued():
    fail.enqueue(message="no")

    run_jobs(raise_errors=False)

    assert_enqueued(fail, message="no")
