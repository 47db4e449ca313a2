"""Tenants take turns at a rate limit, whichever process unblocks their jobs."""

from __future__ import annotations

import pytest

from django_pgjobs import Limit
from django_pgjobs.maintenance.unblocking.gates import GateKeeper
from tests import factories
from tests.worker.turns import Turns, registry_of


@pytest.fixture
def worker(connection):
    """Return a worker whose limit is used up, with blocked jobs of two tenants."""
    worker = Turns(connection, registry_of(limits=[Limit("api", per_hour=1)]))
    for tenant in (1, 2):
        factories.pending_jobs(5, tenant_id=tenant)
        worker.begin()
    return worker


def test_a_tenant_that_keeps_enqueueing_keeps_its_turn(connection, worker):
    served = []
    for _ in range(4):
        factories.pending_job(tenant_id=2)
        assert worker.begin() == []
        connection.execute("DELETE FROM limit_uses")
        timers = worker.unblocker._due
        timers["limit api"] = (0, timers["limit api"][1])
        served += [job.tenant_id for job in worker.begin()]

    assert sorted(served) == [1, 1, 2, 2]


def test_maintenance_serves_the_tenants_in_turn(connection, worker):
    keeper, served = GateKeeper(listen=False), []
    for _ in range(4):
        connection.execute("DELETE FROM limit_uses")
        keeper.run_once(connection, batch_size=10)
        served += [job.tenant_id for job in worker.begin()]

    assert served == [1, 2, 1, 2]
