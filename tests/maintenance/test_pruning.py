"""Obsolete rows are deleted batch after batch, until none are left."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.maintenance import celery_results
from django_pgjobs.maintenance.celery_results import ResultPruner
from django_pgjobs.maintenance.quotas import QuotaKeeper
from django_pgjobs.maintenance.statistics import MinutePruner
from django_pgjobs.maintenance.unblocking.breakers import BreakerKeeper
from django_pgjobs.maintenance.unblocking.gates import GateKeeper, GatePruner
from tests import factories
from tests.store import rows
from tests.store.rows import HOUR, OTHER, PAST, insert

pytestmark = pytest.mark.django_db

#: The service that prunes each kind of row, and a function that adds an obsolete one.
OBSOLETE = {
    "position": (GatePruner, lambda: rows.add_position("group 0/a", OTHER, 1)),
    "key": (GatePruner, lambda: rows.add_key(OTHER, expires_at=PAST + HOUR)),
    "cursor": (
        GatePruner,
        lambda: insert("job_cursors", job_id=factories.completed_job().id, fence_token=1),
    ),
    "reservation": (GatePruner, lambda: rows.add_reservation(OTHER)),
    "use": (GateKeeper, lambda: rows.add_use("limit bank", expires_at=PAST + HOUR)),
    "outcome": (BreakerKeeper, lambda: rows.add_count("breaker bank", PAST)),
    "breaker key": (BreakerKeeper, lambda: factories.BreakerFactory(name="a/1", keyed_by="a")),
    "minute": (MinutePruner, lambda: insert("queue_minutes", minute=PAST, queue_name="a")),
    "enqueue count": (
        QuotaKeeper,
        lambda: insert("enqueue_counts", quota_id=1, counted_at=PAST, backend=1, jobs=1),
    ),
    "result": (
        ResultPruner,
        lambda: insert(
            "pgjobs_celery_results", key="a", is_success=True, result=b"", expires_at=PAST
        ),
    ),
    "chord": (ResultPruner, lambda: insert("pgjobs_celery_chords", group_id="a", expires_at=PAST)),
    "bus message": (
        ResultPruner,
        lambda: insert(
            "pgjobs_celery_bus", exchange="a", position=1, routing_key="", payload="", sent_at=PAST
        ),
    ),
}


@pytest.mark.parametrize(("service", "add"), OBSOLETE.values(), ids=OBSOLETE)
def test_a_full_batch_of_any_kind_asks_for_another(monkeypatch, service, add):
    monkeypatch.setattr(celery_results, "_MAX_CHORDS", 1)
    add()

    reports = [service().run_once(connection, batch_size=1) for _ in range(2)]

    assert [report.is_full for report in reports] == [True, False]


def test_counts_are_kept_while_a_chart_or_a_breaker_can_use_them():
    now = factories.server_now().replace(second=0, microsecond=0)
    insert("queue_minutes", minute=now - 24.5 * HOUR, queue_name="a")
    rows.add_count("breaker bank", now - 0.75 * HOUR)

    for service in (MinutePruner, BreakerKeeper):
        service().run_once(connection, batch_size=1)

    assert rows.select("queue_name", "queue_minutes") == ["a"]
    assert rows.select("subject", "outcome_counts") == ["breaker bank"]
