"""A worker that is woken for a job claims it, and then waits instead of claiming again."""

from __future__ import annotations

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.worker.claim import queue_order
from django_pgjobs.worker.claim.idleness import POLL_EVERY
from django_pgjobs.worker.worker import Worker, WorkerOptions
from tests.worker.claims import claimer, fill


@pytest.fixture(autouse=True)
def _empty_queues_stay_empty(monkeypatch):
    monkeypatch.setattr(queue_order, "monotonic", lambda: 1000.0)


@pytest.mark.parametrize(
    ("is_woken", "tenants", "is_empty"),
    [(True, [1], True), (False, [1], False), (True, [1, 1, 1], False), (True, [1, 2], False)],
    ids=["woken", "polling", "a full claim", "several tenants"],
)
def test_a_short_claim_after_a_wake_up_has_emptied_the_queue(
    connection, is_woken, tenants, is_empty
):
    for tenant in tenants:
        fill(connection, tenant, 1)
    claims = claimer()
    if is_woken:
        claims.order.prefer("default")

    assert claims.claim(connection, 3)

    assert claims.order.is_empty is is_empty


def test_a_wake_up_for_one_queue_does_not_hide_that_for_another(connection):
    claims = claimer(first=1, second=1)
    assert claims.claim(connection, 3) == []
    for queue in ("first", "second"):
        fill(connection, 1, 1, queue=queue)
        claims.order.prefer(queue)

    assert len(claims.claim(connection, 3)) == 1

    assert not claims.order.is_empty


def test_the_claimer_then_waits_no_longer_than_between_two_polls(connection, monkeypatch):
    options = WorkerOptions(
        queues={"default": 1},
        is_strict=False,
        concurrency=3,
        async_concurrency=1,
        settings=get_settings(),
    )
    (database_worker,) = Worker(options, Registry())._database_workers
    waits = []

    def wait_for(condition, *, timeout):
        waits.append((len(database_worker.in_flight), timeout))
        return condition()

    monkeypatch.setattr(database_worker.in_flight, "wait_for", wait_for)
    monkeypatch.setattr(Session, "round_trip", 0.001)
    fill(connection, 1, 1)
    database_worker.claimer.prefer("default")

    try:
        database_worker.claimer.take_step()
    finally:
        database_worker.claimer._session.close()

    assert waits[1:] == [(1, POLL_EVERY)]
