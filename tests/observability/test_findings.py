"""What is a finding about the database."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgjobs.observability.doctor import check_database
from django_pgjobs.store.maintenance.database_state import (
    Connections,
    DatabaseState,
    JobsTable,
    OpenTransaction,
    UnusedSlot,
)

WELL = DatabaseState(
    age=timedelta(seconds=30),
    open=[],
    blockers=[],
    unused_slots=[UnusedSlot("'lazy'", 1_000)],
    connections=Connections(used=50, workers=20, allowed=97),
    jobs=JobsTable(live=10, dead=900_000, bytes=8_192, index_bytes=8_192, vacuumed_at=None),
    oldest_id=200_000_000,
    notifications=0.0,
    role="shop",
    timeouts={"statement_timeout": 300_000, "idle_in_transaction_session_timeout": 600_000},
    days_ahead=7,
    has_autovacuum=True,
    without_default=[],
    invalid_indexes=[],
    payload_bytes=100,
)


def transaction(kind, name="7", *, is_idle=False, begun=2_000_000, hours=3):
    """Return an open transaction."""
    since = timezone.now() - timedelta(hours=hours)
    return OpenTransaction(kind, name, "bi", "psql", "", is_idle, since, "", begun)


def findings_of(state):
    """Return the sentence of each finding, and the SQL of its first step."""
    return [
        (finding.text, finding.steps[0].sql if finding.steps else "")
        for check in check_database(state)
        for finding in check.findings
    ]


def test_a_healthy_database_has_none():
    recent = transaction("session", is_idle=True, begun=10, hours=0)

    assert findings_of(replace(WELL, open=[recent])) == []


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
def test_whatever_holds_back_vacuum_can_be_ended(found, sql):
    assert [sql for _, sql in findings_of(replace(WELL, open=[found]))] == [sql]


@pytest.mark.parametrize(
    ("changes", "sentence"),
    [
        ({"unused_slots": [UnusedSlot("'s'", 2**31)]}, "The replication slot 's' is not used."),
        ({"connections": Connections(80, 20, 97)}, "80 of 97 connections are in use."),
        ({"jobs": JobsTable(9, 2_000_000, 1, 1, None)}, "jobs_active has 2,000,000 dead rows."),
        ({"oldest_id": 2**31 - 5}, "Only 5 transaction ids are left."),
        ({"notifications": 0.6}, "The queue of notifications is full to 60 %."),
        ({"days_ahead": 1}, "The partitions of the history end within two days."),
        (
            {"age": timedelta(minutes=9)},
            "Maintenance has not looked at the database for 9 min.",
        ),
    ],
)
def test_each_danger_is_one(changes, sentence):
    assert [text for text, _ in findings_of(replace(WELL, **changes))] == [sentence]
