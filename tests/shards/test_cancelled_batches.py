"""A batch is cancelled on its own shard, and stays cancelled when its tenant moves."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import enqueue_batch
from django_pgjobs.models import AuditEntry
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions.batches import begin_cancellation
from django_pgjobs.operations.actions.tenant_moves import TenantMove
from django_pgjobs.shards import ask_each, on_shard, shard_of
from django_pgjobs.testing import run_jobs
from tests import factories

from .conftest import ABROAD, layout
from .jobs import where

pytestmark = pytest.mark.usefixtures("shards")

its = where.using(tenant=ABROAD)


@pytest.mark.parametrize("uses_admin", [False, True])
def test_a_batch_is_cancelled_on_its_shard(admin_client, uses_admin):
    batch = enqueue_batch([its.prepare()])
    with on_shard("eu"):
        factories.running_job(batch_id=batch.id, tenant_id=ABROAD)

    if uses_admin:
        page = f"/admin/django_pgjobs/jobbatch/cancel/?id={batch.id}&shard=eu"
        admin_client.post(page, {"reason": "Why."})
    else:
        batch.cancel(reason="Why.")
    its.using(batch=batch.id).enqueue()

    assert batch.progress().cancelled == 2
    logged = ask_each(lambda: set(AuditEntry.objects.values_list("act", "reason")))
    assert logged == {"home": set(), "eu": {("cancel batch", "Why."), ("cancel jobs", "Why.")}}


def test_a_cancellation_moves_with_its_tenant(settings):
    batch = enqueue_batch([its.prepare()])
    operator = SystemActor(name="anna", tenants=frozenset([ABROAD]))
    begin_cancellation(operator, batch.id, reason="")
    settings.PGJOBS = layout()

    TenantMove(None, ABROAD, source="eu", target="home", patience=timedelta(0)).run()
    late = its.using(batch=batch.id).enqueue()
    run_jobs()

    assert (shard_of(batch.id), late.status) == ("home", "cancelled")
    assert (batch.progress().completed, batch.progress().cancelled) == (0, 2)
