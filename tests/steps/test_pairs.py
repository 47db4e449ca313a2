"""Two ways to do one thing run through the same cases."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import Error, connections

from django_pgjobs import Breaker, JobContext, Message, Retry, enqueue_batch, operations
from django_pgjobs.exceptions import InvalidPayload, OperationError, StepError
from django_pgjobs.models import ActiveJob
from django_pgjobs.store.replacement import supersede_jobs
from django_pgjobs.store.steps import insert_message
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

HOUR = timedelta(hours=1)


@pytest.fixture(params=["step", "async step", "job"])
def retried(request, declare):
    """Return a function that enqueues a call with this many tries."""

    def enqueue(call, tries, **options):
        def step(context: JobContext, bank: str) -> None:
            context.step("call", call, max_attempts=tries)

        async def async_step(context: JobContext, bank: str) -> None:
            await context.astep("call", call, max_attempts=tries)

        def whole(bank: str) -> None:
            call()

        handler = {"step": step, "async step": async_step, "job": whole}[request.param]
        attempts = tries if handler is whole else 9
        return declare(max_attempts=attempts, backoff=HOUR, **options)(handler).enqueue("first")

    return enqueue


def set_breakers(state, *, keyed):
    with connections["default"].cursor() as cursor:
        query = "UPDATE breakers SET state = %s, retry_at = NULL WHERE (keyed_by IS NOT NULL) = %s"
        cursor.execute(query, [state, keyed])


@pytest.mark.parametrize(
    ("error", "tries", "states", "by", "expected"),
    [
        (OSError, 2, ["closed", "half_open", "open"], (), 4),
        (OSError, 2, ["closed", "half_open"], "bank", 3),
        (Retry, 2, ["open"], (), 3),
        (OSError, 2, [], (), 2),
        (OSError, 1, ["open"], (), 1),
        (KeyError, 2, ["open"], (), 1),
    ],
)
@pytest.mark.slow
def test_a_failure_counts_only_while_the_breaker_is_closed(
    db, retried, *, error, tries, states, by, expected
):
    calls, states = [], iter(states)

    def call():
        calls.append(set_breakers(next(states, "closed"), keyed=bool(by)))
        raise error

    job = retried(call, tries, breaker=Breaker("bank", by=by), discard_on=[KeyError])
    for _ in range(expected):
        run_jobs(raise_errors=False)
        set_breakers("closed", keyed=bool(by))
        advance(HOUR)

    assert (job.status, len(calls)) == ("dead", expected)


def test_an_outage_does_not_count_even_inside_another_error(tables, retried):
    outages = [1, 2]

    def call():
        try:
            with connections["default"].cursor() as cursor:
                if outages and outages.pop():
                    cursor.execute("DO $$ BEGIN RAISE disk_full; END $$")
        except Error as error:
            raise RuntimeError from error

    job = retried(call, 2)
    for _ in range(3):
        run_jobs(raise_errors=False)
        advance(HOUR)

    assert job.status == "completed"


@pytest.mark.parametrize("way", ["wait", "parents"])
@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ("batch replace", ["completed"]),
        ("enqueue batch replace", ["completed"]),
        ("batch replace purge", ["completed"]),
        ("batch cancel", ["cancelled"]),
        ("batch cancel purge", ["cancelled"]),
    ],
)
def test_a_batch_reports_the_members_that_were_needed(
    db, declare, transfer, *, way, events, expected
):
    @declare
    def report(context: JobContext, batch_id: int) -> list:
        members = context.wait_for_batch("all", batch_id) if way == "wait" else context.parents
        return [one.status for one in members if one.name == transfer.name]

    if "enqueue" in events:
        transfer.enqueue(7, 0)
    batch = enqueue_batch([transfer.prepare(7, 0), noop.using(delay=60).prepare()])
    job = (report if way == "wait" else report.using(after_ended=batch)).enqueue(batch.id)
    old = transfer.find(employee=7)
    run_jobs(raise_errors=False)
    transfer.using(replace=True).enqueue(7, 1) if "replace" in events else old.cancel()
    run_jobs()
    if "purge" in events:
        assert operations.purge(old).purged
    advance(60)
    run_jobs()

    assert job.result == expected


@pytest.fixture
def transfer(declare):
    @declare(unique_by="employee", backoff=HOUR)
    def transfer(employee: int, shares: int) -> float:
        return 1 / shares

    return transfer


@pytest.mark.parametrize("way", ["wait", "late wait", "parents"])
def test_a_successor_is_reported_in_place_of_a_superseded_job(db, declare, transfer, way):
    @declare
    def report(context: JobContext) -> list:
        child = context.parents[0] if way == "parents" else context.wait_for_job("paid", old.id)
        context.sleep("replay", 60)
        return [child.id, child.status, child.result]

    old = transfer.enqueue(7, 0)
    options = {"wait": {}, "late wait": {"delay": 30}, "parents": {"after_ended": old}}
    job = report.using(**options[way]).enqueue()
    for shares in (0, 2):
        run_jobs(raise_errors=False)
        new = transfer.using(replace=True).enqueue(7, shares)
    for _ in range(3):
        run_jobs()
        advance(60)

    assert job.result == [new.id, "completed", 0.5]


def test_a_wait_for_a_successor_keeps_its_deadline(db, declare, transfer):
    @declare
    def report(context: JobContext) -> bool:
        return context.wait_for_job("paid", old.id, timeout=HOUR) is None

    old, job = transfer.enqueue(7, 0), report.enqueue()
    run_jobs(raise_errors=False)
    advance(HOUR / 2)
    new = transfer.using(replace=True, delay="1d").enqueue(7, 1)
    run_jobs()
    assert job.current_wait().awaited_id == new.id
    advance(HOUR / 2)
    run_jobs()

    assert job.result is True


def test_a_wait_does_not_take_an_unknown_successor_for_a_cancellation(db, declare, transfer):
    @declare
    def report(context: JobContext) -> None:
        context.wait_for_job("paid", old.id)

    old = transfer.enqueue(7, 0)
    supersede_jobs(connections["default"], [old.id])
    old.cancel()
    report.enqueue()

    with pytest.raises(StepError, match=str(old.id)):
        run_jobs()


@pytest.mark.parametrize("on", [["other", "stop"], None])
@pytest.mark.parametrize("stored_as", ["stop", "stop#2"])
@pytest.mark.parametrize("commits", [True, False])
def test_a_timeout_waits_for_an_accepted_message(
    tables, connect, declare, *, on, stored_as, commits
):
    received = []

    @declare
    def handler(context: JobContext) -> None:
        received.append(context.receive("stop", on=on, timeout=0))

    job, sender = handler.enqueue(), connect(autocommit=False)
    assert insert_message(sender, job.id, stored_as, "1", topic="stop")
    run_jobs(max_jobs=1)
    assert not received

    sender.commit() if commits else sender.rollback()
    ActiveJob.objects.update(status="pending")
    run_jobs()

    assert received == [Message(True, 1) if commits else Message(False)]


@pytest.fixture(params=["operator", "handle"])
def send(request):
    def by_handle(job, *arguments, **options):
        return job.send(*arguments, **options)

    return by_handle if request.param == "handle" else operations.send_message


@pytest.mark.parametrize(
    ("first", "second", "is_accepted"),
    [(1, 2, True), (1, "1", False), (None, 1, True), (None, None, False)],
)
def test_the_first_message_with_a_name_and_key_wins(db, send, first, second, is_accepted):
    job = noop.enqueue()
    job.send("item", key=first)

    assert send(job, "item", key=second) is is_accepted


@pytest.mark.parametrize("key", ["", True, 1.5])
def test_an_invalid_key_is_refused(db, send, key):
    with pytest.raises((InvalidPayload, OperationError), match=repr(key)):
        send(noop.enqueue(), "item", key=key)
