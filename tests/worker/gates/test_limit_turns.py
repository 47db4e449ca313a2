"""Tenants take turns at a rate limit, whichever process unblocks their jobs."""

from __future__ import annotations

from collections import Counter

import pytest

from django_pgjobs import Limit
from django_pgjobs.maintenance.unblocking.gates import GateKeeper
from django_pgjobs.store.gates.admission import prune_uses
from tests import factories
from tests.worker.turns import Turns, registry_of


def fill_line(connection, *, tenants=(1, 2), rate=1):
    """Return three workers whose limit is used up, with blocked jobs of each tenant."""
    registry = registry_of(limits=[Limit("api", per_hour=rate)])
    workers = [Turns(connection, registry, name) for name in "abc"]
    for tenant in tenants:
        factories.pending_jobs(20, tenant_id=tenant)
        workers[0].begin(20)
    return workers


def pass_period(connection):
    connection.execute(
        "UPDATE limit_uses SET used_at = used_at - interval '2 h', "
        "expires_at = expires_at - interval '2 h'"
    )


@pytest.mark.parametrize("count", [1, 3])
def test_a_tenant_that_keeps_enqueueing_keeps_its_turn(connection, count):
    served = []
    for worker in fill_line(connection)[:count] * (6 // count):
        factories.pending_job(tenant_id=2)
        assert worker.begin() == []
        pass_period(connection)
        prune_uses(connection, limit=10)
        timers = worker.unblocker._due
        timers["limit api"] = (0, timers["limit api"][1])
        served += [job.tenant_id for job in worker.begin()]

    assert served == [2, 1] * 3


@pytest.mark.parametrize("rate", [1, 2, 4])
def test_any_maintenance_process_continues_the_round(connection, rate):
    served = Counter()
    for worker in fill_line(connection, tenants=(1, 2, 3), rate=rate) * 2:
        pass_period(connection)
        GateKeeper(listen=False).run_once(connection, batch_size=10)
        worker.admission.prepare(connection)
        worker.places = rate
        jobs = [job for _ in range(rate) for job in worker.claims.claim(connection, rate)]
        served.update(job.tenant_id for job in worker.admission.admit(connection, jobs))

    assert served == dict.fromkeys((1, 2, 3), 2 * rate)


def test_only_the_last_use_is_kept_and_only_while_jobs_wait(connection):
    def count_kept():
        pass_period(connection)
        prune_uses(connection, limit=10)
        assert prune_uses(connection, limit=10) == []
        return connection.execute("SELECT FROM limit_uses").rowcount

    for worker in fill_line(connection):
        assert count_kept() == 1
        worker.unblocker.unblock_all(connection)
        assert worker.begin()
    connection.execute("DELETE FROM jobs_active WHERE status = 'blocked'")

    assert count_kept() == 0
