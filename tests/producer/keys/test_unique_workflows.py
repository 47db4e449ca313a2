"""Unique jobs that wait for other jobs, or are the callbacks of batches."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs import enqueue_batch, enqueue_many, operations
from django_pgjobs.exceptions import EnqueueError
from django_pgjobs.models import ActiveJob
from django_pgjobs.store.steps.children import check_children, request_cancellation
from django_pgjobs.testing import enqueued, run_jobs
from tests.app.jobs import noop
from tests.store.rows import OTHER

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
        members = [noop.using(unique_key=key).prepare() for key in keys]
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


def test_one_job_can_be_the_callback_for_each_outcome(pay):
    callback = pay.prepare(7)

    enqueue_batch([noop.prepare()], on_success=callback, on_failure=callback, always=callback)

    assert len(enqueued(pay)) == 3


def test_an_empty_batch_starts_the_period_of_its_callback(report):
    enqueue_batch([], always=report.prepare())

    assert not report.enqueue().created


def test_a_job_with_any_parent_that_must_fail_is_a_fallback(report):
    report.enqueue()

    assert report.using(after=noop.enqueue(), after_failed=noop.enqueue()).enqueue().created
    enqueue_batch([], on_failure=report.prepare())
    assert len(enqueued(report)) == 3


def test_the_warning_about_different_parents_advises_no_explicit_key(pay, caplog):
    """After a restart, the old job would absorb the new one and then be cancelled."""
    for _ in range(2):
        pay.using(after=noop.enqueue()).enqueue(7)

    assert "both may run" in caplog.text
    assert "unique_key" not in caplog.text


def test_an_explicit_key_applies_whatever_the_parents(pay):
    first, second = (pay.using(after=noop.enqueue(), unique_key="k").enqueue(7) for _ in range(2))

    assert first.id == second.id


@pytest.mark.parametrize("options", [{}, {"unique_for": "1h"}], ids=str)
def test_an_existing_callback_is_needed_but_cannot_join_another_batch(declare, options):
    @declare(unique_by=[], **options)
    def report(): ...

    members = [noop.using(unique_key="k").prepare()]
    enqueue_batch(members, always=report.prepare())
    callback = ActiveJob.objects.filter(job_name=report.name)
    callback.update(meta={"workflows": [str(OTHER)]})

    with pytest.raises(EnqueueError, match="same key"):
        enqueue_batch(members, always=report.using(batch=enqueue_batch([])).prepare())
    enqueue_batch(members, always=report.prepare())

    request_cancellation(connection, [OTHER], token="t", tenants=None)
    assert check_children(connection, [callback.get().id]) == {}
