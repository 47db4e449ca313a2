"""Operations on one tenant reach the shards that have its jobs."""

from __future__ import annotations

from django_pgjobs import operations as ops
from django_pgjobs.models import ActiveJob, TenantConfig
from django_pgjobs.operations.actions.reassignments import OTHER_SHARD
from django_pgjobs.shards import ask_each, on_shard
from tests import factories

from .conftest import ABROAD, AT_HOME
from .jobs import where


def caps():
    return ask_each(lambda: dict(TenantConfig.objects.values_list("pk", "max_concurrent_jobs")))


def test_a_pause_and_an_offboarding_reach_a_job_that_was_left_behind(shards):
    where.using(tenant=ABROAD).enqueue()
    with on_shard("home"):
        factories.pending_job(tenant_id=ABROAD)

    ops.pause_tenant(ABROAD)
    assert caps() == {"home": {ABROAD: 0}, "eu": {ABROAD: 0}}
    result = ops.offboard_tenant(ABROAD)

    assert len(result.cancelled) == 2
    assert caps() == {"home": {}, "eu": {}}
    assert ask_each(lambda: ActiveJob.objects.count()) == {"home": 0, "eu": 0}  # noqa: PLW0108


def test_a_job_moves_only_to_a_tenant_of_its_shard(shards):
    job = where.using(tenant=AT_HOME).enqueue()

    assert ops.move(job, tenant=ABROAD).refused == [(job.id, OTHER_SHARD)]
    assert ops.move(job, tenant=2).moved == [job.id]
