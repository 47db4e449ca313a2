"""``replace`` reaches a workflow's children on other shards."""

from __future__ import annotations

from django_pgjobs import JobContext, get_job
from django_pgjobs.testing import run_jobs

from .conftest import ABROAD
from .jobs import where


def test_a_child_on_another_shard_is_cancelled(shards, declare, settings):
    settings.PGJOBS = {**settings.PGJOBS, "FULL_REPLACE": True}

    @declare(unique_by=[])
    def flow(context: JobContext) -> None:
        child = context.step("start", lambda: where.using(tenant=0, delay=600).enqueue().id)
        context.wait_for_job("child", child)

    job = flow.using(tenant=ABROAD).enqueue()
    run_jobs()
    child = job.current_wait().awaited_id
    flow.using(tenant=ABROAD, replace=True).enqueue()
    run_jobs()

    assert get_job(child).status == "cancelled"
