"""Which children a request to cancel a workflow's children applies to."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store.keys.unique_keys import prune_keys
from django_pgjobs.store.steps import children
from tests.factories import pending_job, running_job
from tests.store import rows
from tests.store.rows import OTHER, ids, select

pytestmark = pytest.mark.django_db


def child(workflow=1, tenant=0, **meta):
    return pending_job(tenant_id=tenant, meta={"workflows": [str(workflow)], **meta})


def test_a_request_applies_to_its_workflow_and_tenants_unless_a_redrive_overruled_it():
    jobs = ids([child(), child(tenant=7), child(overruled=["t"]), child(workflow=2)])

    children.request_cancellation(connection, [1], token="t", tenants=[0])

    assert children.list_children(connection, [1]) == jobs[:3]
    assert children.check_children(connection, jobs) == {jobs[0]: 1}


def test_only_the_children_that_another_caller_needs_are_spared():
    unneeded, *needed = jobs = ids([child(), child(), child()])
    children.record_needs(connection, [(job, '{"workflows": ["1"]}') for job in jobs])
    for job in needed:
        children.record_needs(connection, [(job, None)])

    children.request_cancellation(connection, [1], token="t", tenants=None)

    assert children.check_children(connection, jobs) == {unneeded: 1}


def test_a_request_withdraws_its_workflow_only_if_that_was_replaced():
    replaced = {"former_key": "k"}
    metas = [replaced, None, {**replaced, "key_gate": "debounce 0/k"}]
    jobs = [running_job(meta=meta).id for meta in metas]

    children.request_cancellation(connection, jobs, token="t", tenants=None)

    assert [children.is_withdrawn(connection, job) for job in jobs] == [True, False, False]


def test_only_the_delivered_forwards_are_deleted():
    rows.add_key(OTHER, job_name="a", idempotency_key="2 t")
    children.add_forwards(connection, [1, 2], token="t", successor_id=3)

    children.delete_forwards(connection, [children.CancellationToForward(2, "t")])

    assert children.list_forwards(connection, limit=10) == [children.CancellationToForward(1, "t")]
    assert select("job_id", "job_keys") == [3, OTHER]


def test_a_sweep_waits_for_its_cancelled_attempt_to_end():
    job = running_job(cancel_requested=True)
    children.schedule_sweeps(connection, [job.id])

    assert children.take_sweeps(connection, limit=10)

    assert select("job_id", "job_keys") == [job.id]


def test_a_request_for_no_tenants_applies_to_no_child():
    job = child()

    children.request_cancellation(connection, [1], token="t", tenants=[])

    assert children.check_children(connection, [job.id]) == {}


def test_a_sweep_lists_only_the_children_that_were_not_asked_to_stop():
    waiting = child()
    stopping = running_job(meta={"workflows": ["2"]}, cancel_requested=True)
    pending_job(meta={"tags": ["a"]})

    assert children.list_children(connection, None) == [waiting.id]
    assert children.list_children(connection, [1, 2]) == [waiting.id, stopping.id]


def test_a_redriven_caller_spares_a_child_from_all_its_workflows():
    job = child(tenant=7, workflows=["1", "2"])
    children.request_cancellation(connection, [1, 2], token="t", tenants=None)

    children.record_needs(connection, [(job.id, '{"workflows": ["1"], "overruled": ["t"]}')])

    assert children.check_children(connection, [job.id]) == {}


def test_forwards_are_listed_newest_first_or_by_successor():
    for workflow in (1, 2):
        children.add_forwards(connection, [workflow], token="t", successor_id=workflow + 10)

    assert children.list_forwards(connection, limit=1) == [children.CancellationToForward(2, "t")]
    assert children.list_forwards(connection, limit=9, successor_id=11) == [
        children.CancellationToForward(1, "t")
    ]


def test_every_delivered_forward_applies_to_all_tenants_and_is_deleted():
    jobs = ids([child(1), child(2, tenant=7)])
    children.add_forwards(connection, [1, 2], token="t", successor_id=3)
    forwards = children.list_forwards(connection, limit=9)

    for _ in range(2):
        children.deliver_forwards(connection, forwards)
    children.delete_forwards(connection, forwards)

    assert children.check_children(connection, jobs) == {jobs[0]: 1, jobs[1]: 2}
    assert children.list_forwards(connection, limit=9) == []
    assert children.take_sweeps(connection, limit=9)


def test_requests_forwards_and_delayed_sweeps_are_kept():
    children.request_cancellation(connection, [1], token="t", tenants=None)
    children.add_forwards(connection, [1], token="t", successor_id=3)
    children.schedule_sweeps(connection, delay=rows.HOUR)

    assert not children.take_sweeps(connection, limit=9)
    assert prune_keys(connection, limit=9) == 0


def test_a_need_is_kept_for_as_long_as_its_child_runs():
    job = running_job(meta={"workflows": ["1"]})
    children.record_needs(connection, [(job.id, None)])
    with connection.cursor() as cursor:
        cursor.execute("UPDATE job_keys SET expires_at = taken_at")

    assert prune_keys(connection, limit=9) == 0
