"""A worker unblocks the jobs behind its own, and those whose limit no longer applies."""

from __future__ import annotations

from math import inf

from django.db import connection as django_connection

from django_pgjobs import Limit
from django_pgjobs.worker.unblocker import StrayFinder, Unblocker
from tests import factories
from tests.producer.notifications import listen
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
    worker = Turns(connection, registry_of(limits=(Limit("bank", concurrency=1),)))
    factories.pending_job(tenant_id=1)
    (running,) = worker.begin()
    _, other = (rows.blocked_job("limit bank", tenant_id=tenant) for tenant in (1, 2))

    worker.end(running)

    assert rows.pending_ids() == [other.id]


def test_only_a_known_job_is_freed_from_a_limit_that_it_no_longer_has(connection):
    limit = Limit("bank", concurrency=1, per_tenant=True)
    stray = rows.blocked_job("limit former")
    rows.blocked_job(limit.gate_of(7, {}), tenant_id=7)
    rows.blocked_job("limit shop", job_name="unknown")

    Turns(connection, registry_of(limits=(limit,))).admission.prepare(connection)

    assert rows.pending_ids() == [stray.id]


def test_the_timer_is_that_of_the_rate_limit_that_opens_first(connection):
    limits = (Limit("bank", per_hour=1, per_tenant=True),)
    worker = Turns(connection, registry_of(limits=limits))
    for tenant in (1, 2):
        factories.pending_jobs(2, tenant_id=tenant)
    first, _ = worker.begin()
    connection.execute("UPDATE limit_uses SET used_at = used_at - interval '40 min'")

    worker.end(first)

    assert 0 < worker.unblocker.due_in() < 1800


def test_a_sweep_counts_the_jobs_of_every_page_and_queue(connection, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.unblocker.GATES_AT_MOST", 2)
    for number, queue in enumerate("aaabb"):
        rows.blocked_job(f"group 0/{number}", queue_name=queue)

    assert Unblocker(lambda queue: 0, listen=False).unblock_all(connection) == 5


def test_the_scan_for_removed_limits_goes_through_all_gates_and_starts_over(db, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.unblocker._STRAY_LINES", 1)
    monkeypatch.setattr("django_pgjobs.worker.unblocker.monotonic", lambda: inf)
    finder = StrayFinder(registry_of(limits=[Limit(name, concurrency=1) for name in "bc"]))
    rows.blocked_job("limit c")
    strays = []

    for gate in ("limit d", "limit a"):
        strays.append(rows.blocked_job(gate, tenant_id=7).id)
        for _ in range(2):
            finder.look(django_connection)
        assert rows.pending_ids() == strays
