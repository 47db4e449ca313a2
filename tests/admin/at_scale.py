"""Rows and partitions read with 10 million finished and 1 million other jobs.

Run it with ``make search NAME=budgets``.

With ``DATABASE_URL`` and ``--reuse-db`` the tables are filled only once.
"""

from __future__ import annotations

from datetime import timedelta
from math import inf
from statistics import median

import psycopg
import pytest

from django_pgjobs.admin.common import tenancy, timeouts
from django_pgjobs.operations.bulk import previews
from tests.admin.costs import budget_of, cost_of
from tests.night import Night

#: The default retention period, with partitions for every day.
NIGHT = Night(finished=10_000_000, days=90)

#: Requests per page. The pages take turns, so that a slow moment doesn't hit only one.
ROUNDS = 9


@pytest.fixture(scope="module")
def _filled(conninfo, django_db_blocker):
    with psycopg.connect(conninfo, autocommit=True) as raw, django_db_blocker.unblock():
        if raw.execute("SELECT FROM jobs_active LIMIT 1").fetchone() is not None:
            return
        NIGHT.make_partitions(raw)
        NIGHT.fill(raw)
        raw.execute("VACUUM ANALYZE")


def warm_cost_of(client, path):
    """Return the cost of a page whose rows are in the server's cache."""
    cost_of(client, path)
    return cost_of(client, path)


@pytest.mark.usefixtures("_filled")
def test_every_page_keeps_its_budget(admin_client, monkeypatch):
    # On a busy machine a page would time out, and so look cheap.
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", "0")
    monkeypatch.setattr(previews, "_SECONDS", inf)
    monkeypatch.setattr(previews, "_AT_ONCE", "0")
    # No maintenance runs here, and on a slow machine the rounds outlast its answer.
    monkeypatch.setattr(tenancy, "_TRUSTED_FOR", timedelta(days=365))
    over_budget, pages = [], NIGHT.pages()
    rounds = [[warm_cost_of(admin_client, one) for one in pages.values()] for _ in range(ROUNDS)]

    print("\n| page | statements | rows | scanned | partitions | best ms | median ms |")
    for name, *costs in zip(pages, *rounds, strict=True):
        times = [cost.milliseconds for cost in costs]
        cost, budget = costs[-1], budget_of(name)
        print(
            f"| {name} | {len(cost.statements)} | {cost.rows:,} | {cost.scanned:,} "
            f"| {cost.partitions} | {min(times):.1f} | {median(times):.1f} |"
        )
        if not cost.is_within(budget):
            over_budget.append(name)

    assert over_budget == []
