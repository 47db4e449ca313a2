"""A replay takes the path of the first run: failures, retries, dates, messages and limits."""

from __future__ import annotations

import asyncio
import json
import sys
import threading
from contextlib import suppress
from datetime import timedelta
from types import SimpleNamespace

import pytest
from django.utils import timezone

from django_pgjobs import JobContext, Retry, Snooze, enqueue_batch, get_job, operations
from django_pgjobs.definitions.privacy.encryption import decrypt_arguments, new_key
from django_pgjobs.exceptions import (
    EncryptionKeyMissing,
    EnqueueError,
    InvalidPayload,
    ResultNotStored,
    StepError,
)
from django_pgjobs.handler.steps import journal
from django_pgjobs.handler.steps.failures import encode_exception
from django_pgjobs.handler.steps.values import FAILED
from django_pgjobs.operations import Person
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.producer.handles.messages import send_message
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import echo
from tests.handler.steps.samples import SECRET, Declined, stored

from .stored_errors import rebuild

pytestmark = pytest.mark.django_db


class Calls(list):
    def of(self, name, failures=0):
        """Return a function that fails in its first calls."""

        def function():
            self.append(name)
            if self.count(name) <= failures:
                raise Declined(code=name)
            return name

        return function


@pytest.fixture
def calls():
    return Calls()


def finish(job) -> list:
    """Run a job to its end, and return the types of its errors."""
    runs = run_jobs(raise_errors=False)
    for _ in range(10):
        if get_job(job.id).status in {"completed", "dead"}:
            break
        advance("1 day")
        runs += run_jobs(raise_errors=False)
    return [type(run.error) for run in runs if run.error]


@pytest.mark.parametrize("atomic", [False, True])
@pytest.mark.parametrize("waits", [False, True])
def test_a_caught_failure_is_raised_again(declare, calls, atomic, waits):
    @declare
    def handler(context: JobContext) -> str:
        try:
            path = context.step("transfer", calls.of("transfer", 1), atomic=atomic)
        except Declined as error:
            path = f"no {error.code}"
        if waits:
            context.sleep("pause", 60)
        elif context.claims == 1:
            raise Snooze(60)
        return path

    job = handler.enqueue()
    finish(job)

    assert (job.result, calls) == ("no transfer", ["transfer"])


def test_a_failure_that_ends_the_handler_is_retried(declare, calls):
    @declare
    def handler(context: JobContext) -> None:
        try:
            context.step("a", calls.of("a", 2))
        except Declined:
            raise Retry from None

    job = handler.enqueue()
    assert finish(job) == [Retry] * 2
    assert job.status == "completed"


def test_a_saga_stays_compensated_until_it_is_redriven_from_the_step(declare, calls):
    @declare
    def handler(context: JobContext) -> None:
        try:
            context.step("book", calls.of("book", 2), max_attempts=2)
        except Declined:
            context.step("undo", calls.of("undo"))
            raise

    job = handler.enqueue()
    assert finish(job) == [Declined]
    job.redrive()
    assert finish(job) == [Declined]
    operations.redrive_from_step(job, "book")
    assert (finish(job), calls) == ([], ["book", "book", "undo", "book"])


def test_a_loop_can_try_a_name_again(declare, calls):
    @declare
    def handler(context: JobContext) -> int | None:
        for count in range(5):
            with suppress(Declined):
                return context.step("a", calls.of("a", 2)) and count
            context.sleep(f"pause {count}", 60)
        return None

    job = handler.enqueue()
    finish(job)

    assert (job.result, len(calls)) == (2, 3)


@pytest.mark.slow
def test_a_step_has_its_own_attempts_and_backoff(declare, calls):
    @declare
    def handler(context: JobContext) -> None:
        context.step("a", calls.of("a", 5), max_attempts=3, backoff="1 hour")

    job = handler.enqueue()
    run_jobs()
    advance("59 minutes")
    assert not run_jobs()
    assert (finish(job), len(calls)) == ([Declined], 3)
    job.redrive()
    assert (finish(job), len(calls)) == ([], 6)


def test_a_step_does_not_retry_what_its_job_discards(declare, calls):
    @declare(discard_on=Declined)
    def handler(context: JobContext) -> None:
        context.step("a", calls.of("a", 1), max_attempts=3)

    job = handler.enqueue()
    assert finish(job) == [Declined]
    assert operations.redrive_from_step(job, "a").redriven


@pytest.mark.parametrize(
    "mistake",
    [
        lambda c: [c.step("a", int) for _ in range(2)],
        lambda c: c.step("a", int, max_attempts=0),
        lambda c: c.step("a", int, backoff=1),
        lambda c: c.step("a", int, max_attempts=2, backoff="soon"),
        lambda c: c.sleep("a", None),
        lambda c: c.receive("a", on=[]),
        lambda c: [c.step(name, lambda: "x" * 60) for name in "abc"],
    ],
    ids=["duplicate", "attempts", "only backoff", "backoff", "duration", "names", "size"],
)
def test_a_mistake_cannot_be_swallowed(declare, monkeypatch, mistake):
    monkeypatch.setattr(journal, "MAX_BYTES", 100)

    @declare
    def handler(context: JobContext) -> None:
        with suppress(Exception):
            mistake(context)

    assert finish(handler.enqueue()) == [StepError]


@pytest.mark.parametrize(
    "error",
    [
        Declined(code=7),
        FileNotFoundError(2, "missing", "a.txt"),
        KeyError(("a", 1)),
        json.JSONDecodeError("bad", "{", 1),
        UnicodeDecodeError("ascii", b"\xff", 0, 1, "bad"),
        ExceptionGroup("both", [ValueError(1), Declined(code=2)]),
    ],
)
def test_a_replayed_error_is_like_the_original(error):
    again = rebuild(json.loads(json.dumps(encode_exception(error))))

    assert isinstance(again, type(error))
    assert (str(again), vars(again)) == (str(error), vars(error))
    assert getattr(again, "errno", None) == getattr(error, "errno", None)


def test_a_replayed_error_matches_every_class_with_its_name():
    kinds = [type("NoSuchKey", (Exception,), {}) for _ in range(2)]

    assert all(isinstance(rebuild(encode_exception(kind())), kind) for kind in kinds)


def test_only_the_numbers_of_other_objects_are_replayed():
    again = rebuild(encode_exception(Declined(code=SimpleNamespace(status=402, url="secret"))))

    assert again.code.status == 402
    with pytest.raises(StepError):
        again.code.url.lower()


def test_a_stored_name_is_neither_imported_nor_called():
    data = encode_exception(ValueError("a"))
    data["classes"][:0] = ["this.Error", "builtins.dict"]

    assert type(rebuild(data)) is ValueError
    assert "this" not in sys.modules


def test_a_recorded_failure_cannot_be_read_as_a_value():
    with pytest.raises(EncryptionKeyMissing):
        decrypt_arguments({"a": json.loads(FAILED)}, job_name="job 1", tenant_id=0)


@pytest.mark.parametrize("encrypts", [False, True])
def test_failures_are_encrypted_and_erased(declare, calls, settings, encrypts):
    old, new = new_key(), new_key()
    settings.PGJOBS = {"ENCRYPTION_KEYS": [old], "ENCRYPT": encrypts}

    @declare
    def handler(context: JobContext) -> None:
        with suppress(Declined):
            context.step("a", calls.of(SECRET, 1))
            pytest.fail("another path")
        context.sleep("pause", 60)

    job = handler.enqueue()
    run_jobs()
    assert (SECRET in stored()) != encrypts
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new, old], "ENCRYPT": encrypts}
    assert not reencrypt().unreadable
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new], "ENCRYPT": encrypts}

    assert finish(job) == []
    assert operations.erase(Person(text=SECRET)).jobs == 1


def test_a_wait_takes_a_date_and_ignores_it_once_stored(declare):
    @declare
    def handler(context: JobContext) -> bool:
        payday = timezone.now() + timedelta(days=2)
        context.sleep("payday", payday if context.claims == 1 else "nonsense")
        context.sleep("late", timedelta(days=-1))
        return context.receive("past", timeout=payday.date() - timedelta(days=9)).arrived

    job = handler.enqueue()
    run_jobs()
    advance("47 hours")
    assert not run_jobs()
    advance("1 hour")
    run_jobs()

    assert job.result is False


@pytest.mark.parametrize("encrypts", [False, True])
def test_messages_are_received_once_and_in_order(declare, settings, encrypts):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": encrypts}

    @declare
    def handler(context: JobContext) -> list:
        got = [context.receive(str(n), on=["item", "done"], timeout=60) for n in range(5)]
        context.sleep("pause", 60)
        return [[one.name, one.value] for one in got]

    job = handler.enqueue()
    run_jobs()
    advance(61)
    assert [send_message(job.id, "item", n, n) for n in (3, 3, 2)] == [True, False, True]
    run_jobs()
    assert [send_message(job.id, "item", n, str(n)) for n in (3, 2)] == [False, False]
    assert [job.send("done"), job.send("done")] == [True, False]
    send_message(job.id, "item", 1, 1)
    finish(job)

    assert job.result == [[None, None], ["item", 3], ["item", 2], ["done", None], ["item", 1]]


def test_unread_messages_are_limited(declare, monkeypatch):
    monkeypatch.setattr("django_pgjobs.store.steps.messages.MAX_UNREAD", 1)

    @declare
    def handler(context: JobContext) -> None:
        context.receive("a")
        context.receive("c")

    job = handler.enqueue()
    assert [job.send("a"), job.send("a")] == [True, False]
    with pytest.raises(EnqueueError, match="1 unread"):
        job.send("b")
    with pytest.raises(InvalidPayload):
        send_message(job.id, "b", None, [])
    run_jobs()

    assert [job.send("b"), job.send("c")] == [True, True]


@pytest.mark.parametrize("is_waiting", [False, True])
def test_the_result_of_a_purged_member_is_kept_or_missed_loudly(declare, is_waiting):
    batch = enqueue_batch([echo.prepare(1), echo.using(delay=60).prepare(2)])
    (first,) = run_jobs()

    @declare(max_attempts=1)
    def handler(context: JobContext) -> None:
        assert [one.result for one in context.wait_for_batch("all", batch.id)] == [1, 2]

    job = handler.enqueue()
    if is_waiting:
        run_jobs()
    operations.purge(first.id)

    assert finish(job) == ([] if is_waiting else [ResultNotStored])
    assert job.status == ("completed" if is_waiting else "dead")


@pytest.mark.parametrize(("step", "cursor"), [("before", None), ("after", 7)])
def test_a_redrive_from_a_step_clears_a_later_checkpoint(declare, calls, step, cursor):
    @declare(max_attempts=1)
    def handler(context: JobContext) -> list:
        context.step("before", int)
        found = context.cursor
        context.save_cursor(7)
        context.step("after", calls.of("after", 1))
        return [found]

    job = handler.enqueue()
    finish(job)
    operations.redrive_from_step(job, step)
    finish(job)

    assert job.result == [cursor]


def test_a_shutdown_suspends_between_steps(declare, calls):
    @declare(max_attempts=1)
    def handler(context: JobContext) -> int:
        context._stopping = threading.Event()
        context.step("a", context._stopping.set)
        return context.step("b", lambda: context.claims)

    job = handler.enqueue()
    finish(job)

    assert job.result == 2


def test_a_step_that_would_not_fit_the_timeout_gets_a_new_attempt(declare):
    @declare(max_attempts=1, timeout="1 hour")
    def handler(context: JobContext) -> int:
        context.step("a", int)
        context._journal._longest_step = timedelta(minutes=50)
        return context.step("b", lambda: context.claims)

    job = handler.enqueue()
    finish(job)

    assert job.result == 2


def slowly(function):
    async def call():
        for _ in range(20):
            await asyncio.to_thread(int)
        return function()

    return call


async def in_group(*calls):
    async with asyncio.TaskGroup() as group:
        for call in calls:
            group.create_task(call)


@pytest.mark.parametrize("gather", [asyncio.gather, in_group])
def test_concurrent_steps_finish_despite_failures_and_waits(declare, calls, gather):
    @declare
    async def handler(context: JobContext) -> None:
        async def branch():
            await context.astep("a", lambda: slowly(int)() if calls.of("a")() else None)
            await context.astep("b", calls.of("b"))

        await gather(context.asleep("pause", 60), context.astep("c", calls.of("c", 1)), branch())

    job = handler.enqueue()
    assert len(finish(job)) == 1
    # The branches of the first attempt may start in any order.
    assert (job.status, sorted(calls[:3]), calls[3:]) == ("completed", ["a", "b", "c"], ["c"])
    assert calls.index("a") < calls.index("b")


def test_concurrent_failures_are_raised_in_the_order_of_the_calls(declare, calls):
    seen = []

    @declare
    async def handler(context: JobContext) -> None:
        try:
            await asyncio.gather(
                context.astep("a", slowly(calls.of("a", 1))), context.astep("b", calls.of("b", 1))
            )
        except Declined as error:
            seen.append(error.code)
        await context.asleep("pause", 60)

    finish(handler.enqueue())

    assert (seen, sorted(calls)) == (["a", "a"], ["a", "b"])


def test_a_sibling_behind_a_semaphore_does_not_make_a_failure_final(declare, calls):
    @declare
    async def handler(context: JobContext) -> list:
        semaphore = asyncio.Semaphore()

        async def pay(name):
            async with semaphore:
                return await context.astep(name, calls.of(name, 1))

        return await asyncio.gather(*map(pay, "ab"))

    job = handler.enqueue()
    finish(job)

    assert job.result == ["a", "b"]


def test_a_cancelled_task_finishes_its_step_and_starts_no_other(declare, calls):
    @declare
    async def handler(context: JobContext) -> bool:
        async def cancel():
            task.cancel()
            await slowly(calls.of("a"))()

        async def branch():
            await context.astep("a", cancel)
            await context.astep("b", calls.of("b"))

        await asyncio.wait([task := asyncio.create_task(branch())])
        return task.cancelled()

    job = handler.enqueue()
    finish(job)

    assert (job.result, calls, list(job.steps())) == (True, ["a"], ["a"])


@pytest.mark.slow
@pytest.mark.parametrize("sibling", ["retries", "sleeps", "fails later"])
def test_nothing_changes_after_a_concurrent_failure_is_caught(declare, calls, sibling):
    @declare
    async def handler(context: JobContext) -> None:
        async def left():
            if sibling == "retries":
                await context.astep("left", calls.of("left", 1), max_attempts=2)
            elif sibling == "sleeps":
                await context.asleep("nap", 60)
                await context.astep("left", calls.of("left"))
            else:
                await context.astep("slow", slowly(int))
                await context.astep("left", calls.of("left", 1))

        async def right():
            await context.astep("fast", int)
            await context.astep("right", calls.of("right", 1))

        try:
            await in_group(left(), right())
        except ExceptionGroup as errors:
            await context.astep(f"undo {errors.exceptions[0].code}", calls.of("undo"))
        await context.asleep("pause", 60)

    assert finish(handler.enqueue()) == []
    lefts = {"retries": 2, "sleeps": 0, "fails later": 1}[sibling]
    assert (sorted(calls[:-1]), calls[-1]) == (["left"] * lefts + ["right"], "undo")


def test_a_failure_that_a_branch_catches_is_recorded_when_its_group_suspends(declare, calls):
    @declare
    async def handler(context: JobContext) -> None:
        async def branch():
            with suppress(Declined):
                await context.astep("a", calls.of("a", 1))

        await in_group(branch(), context.asleep("pause", 60))

    assert (finish(handler.enqueue()), calls) == ([], ["a"])


@pytest.mark.parametrize("loser", ["step", "wait"])
def test_a_race_has_the_same_winner_in_a_replay(declare, loser):
    winners = []

    @declare
    async def handler(context: JobContext) -> None:
        decided = asyncio.Event()

        async def fast():
            await context.astep("b", int)
            return await context.astep("c", lambda: "fast")

        slow = context.astep("a", decided.wait) if loser == "step" else context.asleep("a", 1)
        tasks = [asyncio.create_task(one) for one in (slow, fast())]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        winners.extend(task.result() for task in done)
        decided.set()
        tasks[0].cancel()
        await context.asleep("pause", 60)

    assert (finish(handler.enqueue()), winners) == ([], ["fast"] * 2)


def test_wrapping_a_final_failure_gives_the_step_no_more_attempts(declare, calls):
    @declare
    def handler(context: JobContext) -> None:
        try:
            context.step("a", calls.of("a", 9), max_attempts=2)
        except Declined as error:
            raise RuntimeError from error

    assert (finish(handler.enqueue()), len(calls)) == ([RuntimeError], 2)


@pytest.mark.parametrize("returns", [False, True])
def test_a_failed_step_does_not_run_again_with_its_siblings_retry(declare, calls, returns):
    @declare
    async def handler(context: JobContext) -> None:
        with suppress(Declined):
            await asyncio.gather(
                context.astep("a", calls.of("a", 2), max_attempts=3),
                context.astep("b", calls.of("b", 1)),
                return_exceptions=returns,
            )

    assert (finish(handler.enqueue()), sorted(calls)) == ([], ["a", "a", "a", "b"])
