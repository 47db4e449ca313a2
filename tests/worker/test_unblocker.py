"""A worker unblocks the jobs behind its own, and those whose limit no longer applies."""

from __future__ import annotations

from math import inf

from django_pgjobs import Limit
from django_pgjobs.worker.unblocker import Unblocker
from tests import factories
from tests.producer.test_waking import listen
from tests.store import rows
from tests.worker.turns import Turns, registry_of

__all__ = ["listen"]


def test_other_workers_are_woken_only_for_jobs_without_a_free_slot_here(connection, listen):
    notified = listen("a", "b", "c")

    Unblocker(lambda queue: 2, listen=True).announce(connection, {"default": 3})

    assert len(notified()) == 1


def test_the_timer_of_a_rate_limit_ends_with_its_line(connection):
    worker = Turns(connection, registry_of(limits=(Limit("bank", per_hour=1),)))
    factories.pending_jobs(2)
    worker.begin()
    assert worker.unblocker.due_in() < inf
    connection.execute("DELETE FROM jobs_active; DELETE FROM limit_uses")

    worker.unblocker.unblock(connection, {"limit bank": 0})

    assert worker.unblocker.due_in() == inf


def test_a_freed_permit_goes_to_the_next_tenant(connection):
    worker = Turns(connection, registry_of(limits=(Limit("bank", at_a_time=1),)))
    factories.pending_job(tenant_id=1)
    (running,) = worker.begin()
    _, other = (rows.blocked_job("limit bank", tenant_id=tenant) for tenant in (1, 2))

    worker.end(running)

    assert rows.pending_ids() == [other.id]


def test_only_a_known_job_is_freed_from_a_limit_that_it_no_longer_has(connection):
    limit = Limit("bank", at_a_time=1, per_tenant=True)
    stray = rows.blocked_job("limit former")
    rows.blocked_job(limit.gate_of(7, {}), tenant_id=7)
    rows.blocked_job("limit shop", job_name="unknown")

    Turns(connection, registry_of(limits=(limit,))).admission.prepare(connection)

    assert rows.pending_ids() == [stray.id]
