"""Unique jobs that wait for other jobs, or are the callbacks of batches."""

from __future__ import annotations

import pytest

from django_pgjobs import enqueue_batch, enqueue_many, operations
from django_pgjobs.testing import enqueued, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


@pytest.fixture
def pay(declare):
    @declare(unique_by="employee")
    def pay(employee: int): ...

    return pay


@pytest.fixture
def report(declare):
    @declare(unique_for="1h")
    def report(): ...

    return report


def test_the_same_parents_make_a_duplicate(pay, caplog):
    parents = enqueue_many([noop.prepare()] * 100)
    first = pay.using(after=parents).enqueue(7)

    again, other = enqueue_many(pay.using(after=parents[::-1]).prepare(n) for n in (7, 8))

    assert (again.id, other.created, caplog.messages) == (first.id, True, [])


@pytest.mark.parametrize("in_bulk", [False, True])
@pytest.mark.parametrize(
    ("first", "second"), [("after", "after_failed"), ("after", ""), ("", "after")]
)
def test_other_conditions_give_another_job_and_a_warning(pay, caplog, first, second, in_bulk):
    parent = noop.enqueue()
    requests = [pay.using(**{option: parent}) if option else pay for option in (first, second)]

    if in_bulk:
        enqueue_many(request.prepare(7) for request in requests)
    else:
        for request in requests:
            request.enqueue(7)

    assert len(enqueued(pay)) == 2
    assert pay.name in caplog.text


def test_a_job_holds_its_key_once_its_parents_have_finished(pay):
    first = pay.using(after=noop.enqueue(), delay="1h").enqueue(7)
    run_jobs()

    assert pay.enqueue(7).id == first.id


def test_a_redrive_conflicts_with_the_same_request(pay):
    approved = pay.using(after=noop.enqueue())
    first = approved.enqueue(7)
    first.cancel()
    approved.enqueue(7)

    assert list(operations.redrive([first.id]).conflicting) == [first.id]


@pytest.mark.parametrize(
    ("first", "second", "callbacks"), [("ab", "ba", 1), ("ab", "a", 2), ("", "", 2)]
)
def test_batches_with_the_same_members_share_a_callback(pay, first, second, callbacks):
    for keys in (first, second):
        members = [noop.using(idempotency_key=key).prepare() for key in keys]
        enqueue_batch(members, on_success=pay.prepare(7))

    assert len(enqueued(pay)) == callbacks


def test_one_redrive_brings_back_only_one_of_two_dead_duplicates(declare):
    @declare(unique_by=[], max_attempts=1)
    def fail():
        raise ValueError

    ids = [fail.enqueue().id, fail.using(after=noop.enqueue()).enqueue().id]
    run_jobs(raise_errors=False)

    assert list(operations.redrive(ids).conflicting) == ids[1:]


def test_unique_for_applies_whatever_the_parents(report):
    first = report.using(after=noop.enqueue()).enqueue()
    assert report.enqueue().id == first.id
    run_jobs()

    enqueue_batch([noop.prepare()], on_success=report.prepare())

    assert report.using(after=noop.enqueue()).enqueue().id == first.id
    assert enqueued(report) == []


def test_unique_for_lets_no_fallback_suppress_another(report, caplog):
    report.using(after_failed=noop.enqueue()).enqueue()

    assert "unique_for" in caplog.text
    assert report.using(after_failed=noop.enqueue()).enqueue().created
