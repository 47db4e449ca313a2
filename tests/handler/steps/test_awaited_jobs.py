"""What a wait reports about the members of a batch, and about superseded jobs."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connections

from django_pgjobs import JobContext, enqueue_batch, operations
from django_pgjobs.exceptions import StepError
from django_pgjobs.store.keys.replacement import supersede_jobs
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

HOUR = timedelta(hours=1)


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
