"""Steps and waits as a handler sees them, driven by the test helpers."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest
import time_machine
from asgiref.sync import async_to_sync
from django.contrib.auth.models import Group
from django.db import connection, transaction

from django_pgjobs import ChunkedJob, JobContext, Message, enqueue_batch, get_job
from django_pgjobs.exceptions import InvalidPayload, StepError
from django_pgjobs.handler.context import mark_cancelled
from django_pgjobs.handler.steps import journal, waits
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, eager_jobs, run_jobs
from tests.app.jobs import Broken, echo, fail

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


def create(name: str) -> int:
    return Group.objects.create(name=name).pk


def effects() -> list[str]:
    return list(Group.objects.order_by("pk").values_list("name", flat=True))


def outcomes(**options) -> list[str]:
    return [run.outcome.value for run in run_jobs(**options)]


def broken():
    raise Broken


@pytest.fixture
def refund(declare):
    @declare
    def refund(context: JobContext) -> bool:
        context.step("open", lambda: create("open"), atomic=True)
        answer = context.receive("decision", timeout=timedelta(days=3))
        if answer.arrived:
            context.step("pay", lambda: create(f"pay {answer.value}"))
        context.sleep("pause", "2 days")
        context.step("survey", lambda: create("survey"))
        return answer.arrived

    return refund


def test_a_workflow_runs_each_step_once(refund):
    job = refund.enqueue()
    assert outcomes() == ["snoozed"]
    assert outcomes() == []

    assert get_job(job.id).send("decision", "yes")
    assert outcomes() == ["snoozed"]
    advance("47 hours")
    assert outcomes() == []
    advance("1 hour")

    assert [run.result for run in run_jobs()] == [True]
    assert effects() == ["open", "pay yes", "survey"]
    assert not job.send("other")


def test_an_early_message_is_kept_and_the_first_one_wins(refund):
    job = refund.enqueue()

    assert job.send("decision", 1)
    assert not async_to_sync(job.asend)("decision", 2)
    run_jobs()

    assert effects() == ["open", "pay 1"]


@pytest.mark.parametrize("is_noticed", [True, False])
def test_a_message_after_the_timeout_is_refused(refund, is_noticed):
    job = refund.enqueue()
    run_jobs()
    advance("3 days")
    if is_noticed:
        run_jobs()

    assert not job.send("decision", "late")
    run_jobs()
    advance("2 days")
    assert [run.result for run in run_jobs()] == [False]


def test_only_the_awaited_message_resumes_a_job(refund):
    job = refund.enqueue()
    run_jobs()

    job.send("open")
    job.send("other")
    assert outcomes() == []
    job.send("decision")
    run_jobs()
    job.send("pause")
    assert outcomes() == []


def test_a_deadline_is_stored_once(refund):
    refund.enqueue()
    run_jobs()
    advance("2 days")
    ActiveJob.objects.update(status="pending")
    assert outcomes() == ["snoozed"]

    advance("1 day")
    run_jobs()
    advance("2 days")

    assert outcomes() == ["completed"]


def test_waits_follow_a_frozen_clock(refund):
    with time_machine.travel(datetime.now(UTC), tick=False) as clock:
        refund.enqueue()
        for days in (3, 2):
            assert outcomes() == ["snoozed"]
            clock.shift(timedelta(days=days))

        assert outcomes() == ["completed"]


def test_eager_mode_resumes_a_job_when_its_message_is_sent(refund):
    with eager_jobs():
        refund.enqueue().send("decision", "yes")

    assert effects() == ["open", "pay yes"]


@pytest.mark.parametrize(("name", "value"), [("", 1), (7, 1), ("a", object()), ("a", "x" * 99999)])
def test_an_invalid_message_is_rejected(refund, name, value):
    job = refund.enqueue()

    with pytest.raises(InvalidPayload):
        job.send(name, value)

    assert job.send("a")


def test_every_attempt_gets_the_same_result(declare):
    value = {"zz": Decimal("1.50"), "a": [datetime.now(UTC), None], "b": {"$encrypted": 1}}
    seen = []

    @declare
    def handler(context: JobContext) -> None:
        seen.append(context.step("value", lambda: value))
        seen.append(context.receive("message").value)
        context.sleep("pause", 60)

    handler.enqueue().send("message", value)
    run_jobs()
    advance(60)
    run_jobs()

    assert list(map(repr, seen)) == [repr(value)] * 4


@pytest.mark.parametrize(("key", "each"), [(None, 2), ("order 1", 3)])
def test_a_step_takes_a_third_statement_only_if_its_job_can_be_replaced(declare, key, each):
    statements = []

    def note(execute, sql, *args):
        statements.append(sql)
        return execute(sql, *args)

    @declare
    def handler(context: JobContext) -> None:
        with connection.execute_wrapper(note):
            context.step("a", int)
            context.step("b", int)

    handler.using(unique_key=key).enqueue()
    run_jobs()

    assert len([sql for sql in statements if "SAVEPOINT" not in sql]) == 2 * each


@pytest.mark.parametrize("step", ["open", "decision", "pay"])
def test_a_crash_after_a_step_does_not_repeat_it(refund, step):
    refund.enqueue().send("decision", "yes")

    assert outcomes(crash_after_step=step) == ["lost"]
    assert ("pay yes" in effects()) == (step == "pay")

    assert outcomes() == ["snoozed"]
    assert effects() == ["open", "pay yes"]


def test_a_crash_needs_a_step_that_finishes(refund):
    refund.enqueue()

    with pytest.raises(AssertionError, match="'pay'"):
        run_jobs(crash_after_step="pay")
    with pytest.raises(ValueError, match="crash_after_step"):
        run_jobs(crash_after="claim", crash_after_step="pay")


def test_attempts_count_from_the_last_finished_step(declare):
    failed = set()

    def fail_once(name):
        if name not in failed:
            failed.add(name)
            raise Broken

    @declare(max_attempts=2)
    def handler(context: JobContext) -> None:
        for name in "abc":
            context.step(name, lambda name=name: fail_once(name))
        assert context.attempt == (1 if context.claims == 4 else 2)
        raise Broken

    job = handler.enqueue()
    for _ in range(5):
        (run,) = run_jobs(raise_errors=False)
        assert isinstance(run.error, Broken)
        advance("1 day")

    assert job.status == "dead"


def test_a_failed_atomic_step_is_rolled_back_and_can_be_tried_again(declare):
    def fail_after_commit():
        transaction.on_commit(broken)
        return create("committed")

    @declare
    def handler(context: JobContext) -> None:
        with suppress(Broken):
            context.step("a", lambda: create("rolled back") and broken(), atomic=True)
        with suppress(Broken):
            context.step("a", fail_after_commit, atomic=True)
        context.step("a", lambda: create("repeated"), atomic=True)

    handler.enqueue()
    run_jobs()

    assert effects() == ["committed"]


def test_error_handling_lets_a_suspension_pass(declare):
    @declare
    def handler(context: JobContext) -> None:
        try:
            context.sleep("pause", 60)
        except Exception:
            create("caught")
        finally:
            context.step("release", lambda: create("release"))

    handler.enqueue()
    assert (outcomes(), effects()) == (["snoozed"], [])
    advance(60)
    assert (outcomes(), effects()) == (["completed"], ["release"])


def swallow(context):
    with suppress(BaseException):
        context.sleep("a", 60)


def in_transaction(context):
    with transaction.atomic():
        context.sleep("a", 60)


def change_kind(context):
    if context.claims == 1:
        context.sleep("a", 60)
    context.receive("a")


MISTAKES = {
    "swallowed": swallow,
    "swallowed before a step": lambda c: (swallow(c), c.step("b", lambda: create("b"))),
    "duplicate": lambda c: [c.step("a", int) for _ in range(2)],
    "invalid name": lambda c: c.step("a\x00", int),
    "no function": lambda c: c.step("a", 7),
    "coroutine": lambda c: c.step("a", lambda: asyncio.sleep(0)),
    "too large": lambda c: c.step("a", lambda: create("a") and "x" * 99_999, atomic=True),
    "model": lambda c: c.step("a", Group),
    "too many": lambda c: [c.step(name, int) for name in "abcd"],
    "nested": lambda c: c.step("a", lambda: c.sleep("b", 0)),
    "transaction": in_transaction,
    "other kind": change_kind,
    "itself": lambda c: c.wait_for_job("a", c.id),
    "unknown job": lambda c: c.wait_for_job("a", c.id + 999),
    "unknown batch": lambda c: c.wait_for_batch("a", c.id),
    "no id": lambda c: c.wait_for_job("a", None),
    "own group": lambda c: c.wait_for_job("a", echo.using(group="g").enqueue().id),
    "enqueued outside a step": lambda c: c.wait_for_job("a", echo.enqueue().id),
    "large outcomes": lambda c: c.wait_for_job(
        "b", c.step("a", lambda: echo.enqueue("x" * 200).id)
    ),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_mistake_fails_the_job_without_a_retry(declare, monkeypatch, mistake):
    monkeypatch.setattr(journal, "MAX_STEPS", 3)
    monkeypatch.setattr(waits, "MAX_OUTCOME_BYTES", 100)

    @declare
    def handler(context: JobContext) -> None:
        MISTAKES[mistake](context)

    job = handler.using(group="g").enqueue()
    runs = run_jobs(raise_errors=False)
    advance(60)
    runs += run_jobs(raise_errors=False)

    assert [type(run.error) for run in runs if run.error] == [StepError]
    assert (job.status, effects()) == ("dead", [])


def test_atomic_jobs_and_chunks_cannot_use_steps(declare):
    @declare(atomic=True)
    def atomic(context: JobContext) -> None:
        context.step("a", int)

    @declare(chunk=2)
    def chunked(jobs: list[ChunkedJob]) -> None:
        jobs[0].step("a", int)

    atomic.enqueue()
    chunked.enqueue()

    assert [type(run.error) for run in run_jobs(raise_errors=False)] == [StepError] * 2


def test_a_job_waits_for_a_job_and_for_a_batch(declare):
    existing = echo.using(unique_key="k", delay=60).enqueue("old")

    def start_batch():
        members = [echo.using(unique_key="k").prepare(), fail.using(max_attempts=1).prepare()]
        return enqueue_batch(members).id

    @declare
    def handler(context: JobContext) -> list:
        child = context.step("child", lambda: echo.enqueue(Decimal(1)).id, atomic=True)
        ended = context.wait_for_job("one", child)
        assert context.wait_for_job("impatient", existing.id, timeout=0) is None
        batch = context.wait_for_batch("all", context.step("batch", start_batch, atomic=True))
        return [[one.status, one.result if one.has_result else None] for one in [ended, *batch]]

    job = handler.enqueue()
    assert outcomes(raise_errors=False) == ["snoozed", "completed", "snoozed", "failed"]
    advance(60)
    run_jobs()

    assert job.result == [["completed", Decimal(1)], ["completed", "old"], ["dead", None]]


def test_async_handlers_have_the_same_steps(declare):
    async def acreate(name):
        return (await Group.objects.acreate(name=name)).pk

    @declare
    async def handler(context: JobContext) -> list:
        await context.astep("sync", lambda: create("sync"))
        await asyncio.gather(*(context.astep(n, lambda n=n: acreate(n)) for n in "ab"))
        child = await context.astep("child", lambda: echo.enqueue(1).id, atomic=True)
        batch = await context.astep("batch", lambda: enqueue_batch([echo.prepare(2)]).id)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(context.asleep("pause", 60))
            assert await context.areceive("decision") == Message(True, 3)
        finally:
            await context.astep("release", lambda: acreate("release"))
        ended = await context.await_for_job("one", child)
        return [one.result for one in [ended, *await context.await_for_batch("all", batch)]]

    job = handler.enqueue()
    run_jobs()
    advance(60)
    assert outcomes() == ["snoozed"]
    assert "release" not in effects()
    job.send("decision", 3)
    run_jobs()

    assert job.result == [1, 2]
    assert sorted(effects()) == ["a", "b", "release", "sync"]


def test_keyed_messages_arrive_with_the_name_of_their_topic(declare):
    @declare
    async def handler(context: JobContext) -> list:
        messages = [await context.areceive(name, on={"order#7"}) for name in "ab"]
        return [[one.name, one.value] for one in messages]

    job = handler.enqueue()
    accepted = [async_to_sync(job.asend)("order#7", key, key=key) for key in (1, 0, 0)]
    run_jobs()

    assert accepted == [True, True, False]
    assert job.result == [["order#7", 1], ["order#7", 0]]


def test_async_waits_time_out(declare):
    later = echo.using(delay="1 day")
    other, batch = later.enqueue(), enqueue_batch([later.prepare()])

    @declare
    async def handler(context: JobContext) -> None:
        assert await context.areceive("message", timeout=0) == Message(False)
        assert await context.await_for_job("job", other.id, timeout=0) is None
        assert await context.await_for_batch("batch", batch.id, timeout=0) is None

    handler.enqueue()

    assert outcomes() == ["completed"]


def test_a_job_may_wait_for_a_group_of_the_same_name_in_another_tenant(declare):
    batch = enqueue_batch([echo.using(tenant=2, group="g", delay="1 day").prepare()])

    @declare
    def handler(context: JobContext) -> None:
        assert context.wait_for_batch("batch", batch.id, timeout=0) is None

    handler.using(tenant=1, group="g").enqueue()

    assert outcomes() == ["completed"]


def test_a_failed_atomic_step_of_an_async_handler_is_rolled_back(declare):
    @declare
    async def handler(context: JobContext) -> None:
        with suppress(Broken):
            await context.astep("a", lambda: create("a") and broken(), atomic=True)

    handler.enqueue()

    assert (outcomes(), effects()) == (["completed"], [])


def test_the_shortest_of_concurrent_sleeps_resumes_the_job(declare):
    @declare
    async def handler(context: JobContext) -> None:
        await asyncio.gather(*(context.asleep(one, one) for one in ("1 day", "1 hour", "2 days")))

    job = handler.enqueue()
    run_jobs()
    advance("1 hour")
    run_jobs()

    assert job.steps()["1 hour"].status == "finished"


def test_the_steps_of_earlier_attempts_count_toward_the_size_limit(declare, monkeypatch):
    monkeypatch.setattr(journal, "MAX_BYTES", 100)

    @declare
    def handler(context: JobContext) -> None:
        for name in "abc":
            context.step(name, lambda: "é" * 30)

    handler.enqueue()
    run_jobs(crash_after_step="a")

    with pytest.raises(StepError, match="'c'"):
        run_jobs()


def test_no_step_begins_once_the_worker_has_seen_a_cancellation(declare):
    @declare
    def handler(context: JobContext) -> None:
        mark_cancelled(context)
        context.step("a", lambda: create("a"))

    handler.enqueue()
    run_jobs()

    assert effects() == []
