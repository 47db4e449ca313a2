"""Which database states produce a finding."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgjobs.store.maintenance.database_state import (
    Connections,
    JobsTable,
    OpenTransaction,
    UnusedSlot,
)
from tests.monitoring.findings import HEALTHY, findings_of


def transaction(kind, name="7", *, is_idle=False, begun=2_000_000, hours=3):
    """Return an open transaction."""
    since = timezone.now() - timedelta(hours=hours)
    return OpenTransaction(kind, name, "bi", "psql", "", is_idle, since, "", begun)


def test_a_healthy_database_has_none():
    recent = transaction("session", is_idle=True, begun=10, hours=0)

    assert findings_of(replace(HEALTHY, open=[recent])) == []


def test_a_transaction_does_not_age_after_the_check_that_saw_it():
    idle = transaction("session", is_idle=True, begun=10, hours=11 / 60)

    assert findings_of(replace(HEALTHY, open=[idle], age=timedelta(minutes=2))) == []
    assert findings_of(replace(HEALTHY, open=[idle], age=timedelta(0))) != []


@pytest.mark.parametrize(
    ("found", "sql"),
    [
        (transaction("session", is_idle=True, begun=0), "SELECT pg_terminate_backend(7);"),
        (transaction("session"), "SELECT pg_cancel_backend(7);"),
        (
            transaction("standby"),
            "ALTER SYSTEM SET hot_standby_feedback = off;\nSELECT pg_reload_conf();",
        ),
        (transaction("prepared", "'x'", is_idle=True, begun=0), "ROLLBACK PREPARED 'x';"),
        (transaction("slot", "'s'", is_idle=True), "SELECT pg_drop_replication_slot('s');"),
    ],
)
def test_each_cause_of_a_held_back_vacuum_has_a_fix(found, sql):
    assert [sql for *_, sql in findings_of(replace(HEALTHY, open=[found]))] == [sql]


@pytest.mark.parametrize(
    ("changes", "check", "value"),
    [
        ({"unused_slots": [UnusedSlot("'s'", 2**31)]}, "slots", "'s'"),
        ({"connections": Connections(80, 20, 97)}, "connections", "80 of 97"),
        ({"jobs": JobsTable(9, 2_000_000, 1, 1, None)}, "size", "2,000,000"),
        ({"oldest_id": 2**31 - 5}, "ids", " 5 "),
        ({"notifications": 0.6}, "notifications", "60%"),
        ({"days_ahead": 1}, "partitions", "two days"),
        ({"age": timedelta(minutes=9)}, "maintenance", "9 min"),
    ],
)
def test_each_threshold_produces_one_finding(changes, check, value):
    ((found, text, _),) = findings_of(replace(HEALTHY, **changes))

    assert found == check
    assert value in text
