"""``replace`` reaches a workflow's children on other shards."""

from __future__ import annotations

import pytest
from django.db import connections, transaction

from django_pgjobs import JobContext, get_job
from django_pgjobs.maintenance.children import ChildSweeper
from django_pgjobs.shards import on_shard, shard_for
from django_pgjobs.store.steps.children import list_forwards
from django_pgjobs.testing import advance, run_jobs

from .conftest import ABROAD


@pytest.fixture
def flow(shards, declare):
    @declare(unique_by=[])
    def pay(amount: int) -> int:
        return amount

    @declare(unique_by=[])
    def flow(context: JobContext, amount: int) -> None:
        child = context.step("start", lambda: pay.using(tenant=0, delay=600).enqueue(amount).id)
        context.wait_for_job("child", child)

    return flow


def replace_and_crash(flow, **options):
    """Replace a workflow, and lose the commit hooks. Return its child's id, and the new job."""
    job = flow.using(tenant=ABROAD).enqueue(3000)
    run_jobs()
    child = job.current_wait().awaited_id
    with transaction.atomic(using=(alias := shard_for(tenant=ABROAD))):
        new = flow.using(tenant=ABROAD, replace=True, **options).enqueue(3100)
        connections[alias].run_on_commit.clear()
    return child, new


def test_the_new_workflow_does_not_adopt_a_child_on_another_shard(flow):
    child, new = replace_and_crash(flow)
    run_jobs()
    assert new.current_wait().awaited_id != child

    advance("1h")
    run_jobs()
    assert get_job(child).status == "cancelled"


def sweep(tenant):
    """Run the service on a tenant's shard. Return the requests that it has yet to forward."""
    with on_shard(alias := shard_for(tenant=tenant)):
        ChildSweeper().run_once(connections[alias], batch_size=10)
        return list_forwards(connections[alias], limit=1)


def test_maintenance_cancels_a_child_once_its_shard_responds(flow, monkeypatch):
    child, _ = replace_and_crash(flow, delay="1d")
    with monkeypatch.context() as patch:
        patch.setitem(connections[shard_for(tenant=0)].settings_dict, "NAME", "missing")
        assert sweep(ABROAD)
    with connections[shard_for(tenant=ABROAD)].cursor() as cursor:
        cursor.execute("SELECT count(*) FROM job_keys WHERE job_name = 'pgjobs: sweep'")
        assert cursor.fetchone() == (1,)

    assert sweep(ABROAD) == sweep(0) == []
    assert get_job(child).status == "cancelled"
