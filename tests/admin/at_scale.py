"""Budgets of the pages with 10 million finished jobs and a million others: ``make budgets``.

With ``DATABASE_URL`` and ``--reuse-db`` the tables are filled only once.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from math import inf

import psycopg
import pytest

from django_pgjobs.admin import timeouts
from django_pgjobs.administration.bulk import previews
from django_pgjobs.store.partitions import PARTITIONED
from tests.night import Night

from .costs import budget_of, cost_of

#: The days are those of the default retention, and each has its partitions.
NIGHT = Night(finished=10_000_000, days=90)

#: Rows that sequential scans may read: those of a small partition.
SCANNED_AT_MOST = 5_000


@pytest.fixture(scope="module")
def _filled(conninfo, django_db_blocker):
    with psycopg.connect(conninfo, autocommit=True) as raw, django_db_blocker.unblock():
        if raw.execute("SELECT FROM jobs_active LIMIT 1").fetchone() is not None:
            return
        for ahead in range(-NIGHT.days, 8):
            day = datetime.now(UTC).date() + timedelta(days=ahead)
            for table in PARTITIONED:
                raw.execute(
                    f"CREATE TABLE IF NOT EXISTS {table}_{day:%Y%m%d} PARTITION OF {table} "
                    f"FOR VALUES FROM ('{day} 00:00Z') TO ('{day} 24:00Z')"
                )
        NIGHT.fill(raw)
        raw.execute("VACUUM ANALYZE")


@pytest.mark.usefixtures("_filled")
def test_every_page_keeps_its_budget(admin_client, monkeypatch):
    # On a busy machine a page would give up, and so look cheap.
    monkeypatch.setattr(timeouts, "LONGEST", "0")
    monkeypatch.setattr(previews, "_SECONDS", inf)
    beyond = []

    print("\n| page | statements | rows | of sequential scans | ms |")
    for name, address in NIGHT.pages().items():
        costs = [cost_of(admin_client, address) for _ in range(3)]
        cost, budget = min(costs, key=lambda cost: cost.milliseconds), budget_of(name)
        count = len(cost.statements)
        print(f"| {name} | {count} | {cost.rows:,} | {cost.scanned:,} | {cost.milliseconds:.0f} |")
        if count > budget.statements or cost.rows > budget.rows or cost.scanned > SCANNED_AT_MOST:
            beyond.append(name)

    assert beyond == []
