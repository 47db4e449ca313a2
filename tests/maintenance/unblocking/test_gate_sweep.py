"""The sweep over all gates unblocks the jobs that nothing else has."""

from __future__ import annotations

import pytest
from django.db import transaction

from django_pgjobs import Limit, enqueue_many
from django_pgjobs.maintenance.unblocking import gates
from django_pgjobs.maintenance.unblocking.gate_changes import GateWatcher
from django_pgjobs.models import ActiveJob
from tests import factories
from tests.app.jobs import noop
from tests.store import calls, rows
from tests.worker.turns import Turns, registry_of


@pytest.mark.parametrize(
    ("limits", "options"),
    [([], {"group": "a"}), ([Limit("bank", concurrency=1, per_tenant=True)], {})],
    ids=["groups", "limits"],
)
def test_the_sweep_reaches_the_last_page_and_starts_over(connection, monkeypatch, limits, options):
    monkeypatch.setattr(gates, "GATES_AT_MOST", 2)
    worker, keeper = Turns(connection, registry_of(limits=limits)), gates.GateKeeper(listen=False)
    enqueue_many(noop.using(tenant=tenant, **options).prepare() for tenant in [1, 2, 3] * 2)
    running = {job.tenant_id: job for job in worker.begin()}
    assert ActiveJob.objects.filter(status="blocked").count() == 3

    for tenant in (3, 1):
        calls.complete(connection, running[tenant])
        for _ in range(2):
            keeper.run_once(connection, batch_size=10)

        assert ActiveJob.objects.get(tenant_id=tenant).status == "pending"


def test_an_unfinished_sweep_asks_to_continue(connection, monkeypatch):
    monkeypatch.setattr(gates, "GATES_AT_MOST", 1)
    rows.dependent_of(factories.completed_job())
    keeper = gates.GateKeeper()

    reports = [keeper.run_once(connection, batch_size=10) for _ in range(2)]

    assert [report.is_partial for report in reports] == [True, False]


@pytest.mark.parametrize("make", [gates.GateKeeper, GateWatcher])
def test_a_locked_callback_of_a_batch_keeps_the_service_awake(connection, make):
    service, batch = make(), rows.add_batch()
    callback = rows.blocked_job(f"batch {batch}")
    rows.add_dependency(callback.id, batch, is_batch=True)
    rows.insert("pgjobs_gate_changes", gate=callback.held_by)

    with transaction.atomic():
        ActiveJob.objects.select_for_update().get()
        assert service.run_once(connection, batch_size=10).max_sleep == 0

    assert service.run_once(connection, batch_size=10).max_sleep > 0
    assert rows.pending_ids() == [callback.id]
