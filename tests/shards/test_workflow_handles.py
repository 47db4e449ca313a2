"""Finding, reading and cancelling workflows across shards."""

from __future__ import annotations

from django_pgjobs import JobContext, get_job
from django_pgjobs.testing import run_jobs

from .conftest import ABROAD
from .jobs import where


def test_a_workflow_is_found_and_cancelled_with_a_child_on_another_shard(shards, declare):
    @declare(unique_by=[])
    def flow(context: JobContext) -> None:
        child = context.step("start", lambda: where.using(tenant=0, delay=600).enqueue().id)
        context.wait_for_job("child", child)

    flow.using(tenant=ABROAD).enqueue()
    run_jobs()
    job = flow.using(tenant=ABROAD).find()
    child = job.current_wait().awaited_id

    job.cancel(children=True)

    assert job.status == get_job(child).status == "cancelled"
