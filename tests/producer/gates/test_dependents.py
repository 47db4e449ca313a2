"""Unblocking and cancelling the jobs that wait for others, without the maintenance process."""

from __future__ import annotations

from collections import Counter

import pytest
from django.db import connection, transaction

from django_pgjobs import enqueue_batch, enqueue_many, signals
from django_pgjobs.exceptions import EnqueueError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.producer.gates.unblocking import cancel_late_children, unblock_at_gates
from django_pgjobs.store.steps.children import request_cancellation
from tests.app.jobs import noop
from tests.factories import cancelled_job, completed_job, pending_job, running_job
from tests.store.rows import OTHER, blocked_job, dependent_of, ids, pending_ids


@pytest.fixture
def cancellations(db, on_signal):
    """Return the reason that ``jobs_cancelled`` has reported for each job."""
    reasons = {}
    on_signal(
        signals.jobs_cancelled,
        lambda job_ids, reason, **_: reasons.update(dict.fromkeys(job_ids, reason)),
    )
    return reasons


def endings():
    rows = CompletedJob.objects.exclude(end_reason=None)
    return {row.id: (row.end_reason, row.cause_id) for row in rows}


def test_one_call_cancels_a_chain_and_unblocks_what_follows_each_link(cancellations):
    parent = cancelled_job()
    child = dependent_of(parent)
    grandchild = dependent_of(child)
    cleanups = [dependent_of(parent, "end"), dependent_of(grandchild, "failure")]

    unblocked = unblock_at_gates(connection, {f"job {parent.id}": 0})

    assert (pending_ids(), unblocked.queues) == (ids(cleanups), Counter(default=2))
    assert endings() == {
        child.id: ("parent_failed", parent.id),
        grandchild.id: ("parent_failed", child.id),
    }
    assert cancellations == {child.id: "dependency", grandchild.id: "dependency"}


def test_the_jobs_behind_an_unneeded_fallback_are_unneeded_too(db):
    parent = completed_job()
    dependent_of(dependent_of(parent, "failure"))

    unblock_at_gates(connection, {f"job {parent.id}": 0})

    assert [reason for reason, _ in endings().values()] == ["unneeded"] * 2


def test_cancelling_a_superseded_job_unblocks_its_group(cancellations):
    old = blocked_job("key superseded", meta={"former_key": "k"}, group_key="g")
    new = noop.using(unique_key="k", group="g").enqueue()
    ActiveJob.objects.filter(pk=new.id).update(status="blocked", held_by="group 0/g")

    assert unblock_at_gates(connection, {"key superseded": 0}).queues == Counter(default=1)
    assert endings() == {old.id: ("superseded", new.id)}
    assert cancellations == {old.id: "superseded"}


def test_only_the_late_children_that_have_ended_are_reported(cancellations):
    meta = {"workflows": [str(OTHER)]}
    waiting, running = pending_job(meta=meta).id, running_job(meta=meta).id
    superseded = blocked_job("key superseded", meta=meta | {"former_key": "k"}).id
    request_cancellation(connection, [OTHER], token="t", tenants=None)

    cancel_late_children(connection, [waiting, running, superseded])

    assert cancellations == {waiting: "cancelled", superseded: "cancelled"}
    assert endings() == {waiting: ("workflow_cancelled", OTHER), superseded: ("superseded", None)}


def test_a_commit_unblocks_the_dependents_of_every_enqueue(tables):
    with transaction.atomic():
        jobs = [noop.using(after=completed_job().id).enqueue() for _ in range(2)]

    assert pending_ids() == ids(jobs)


def test_one_missing_parent_rejects_a_bulk_insert(db):
    gone, parent = pending_job().id, noop.enqueue()
    ActiveJob.objects.filter(pk=gone).delete()

    with pytest.raises(EnqueueError, match=rf"\b{gone}\b"):
        enqueue_many(noop.using(after=one).prepare() for one in (parent, gone, parent))


def test_a_bulk_insert_joins_several_batches_or_none(db):
    first, second = (enqueue_batch([noop.prepare()]) for _ in range(2))
    keyed = noop.using(unique_key="k")
    jobs = [keyed.prepare(), *(noop.using(batch=one).prepare() for one in (first, second, first))]

    enqueue_many(jobs)
    with pytest.raises(EnqueueError, match="same key"):
        enqueue_many([*jobs, keyed.using(batch=second).prepare()])

    assert [one.progress().unfinished for one in (first, second)] == [3, 2]
