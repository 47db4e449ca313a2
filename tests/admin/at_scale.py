"""Budgets of the pages with 10 million finished jobs and a million others: ``make budgets``.

With ``DATABASE_URL`` and ``--reuse-db`` the tables are filled only once.
"""

from __future__ import annotations

from math import inf
from statistics import median

import psycopg
import pytest

from django_pgjobs.admin.common import timeouts
from django_pgjobs.administration.bulk import previews
from tests.night import Night

from .costs import budget_of, cost_of

#: The days are those of the default retention, and each has its partitions.
NIGHT = Night(finished=10_000_000, days=90)

#: Requests of each page, in turns, so that a slow moment of the machine is not one page's.
ROUNDS = 9


@pytest.fixture(scope="module")
def _filled(conninfo, django_db_blocker):
    with psycopg.connect(conninfo, autocommit=True) as raw, django_db_blocker.unblock():
        if raw.execute("SELECT FROM jobs_active LIMIT 1").fetchone() is not None:
            return
        NIGHT.make_partitions(raw)
        NIGHT.fill(raw)
        raw.execute("VACUUM ANALYZE")


def warm_cost_of(client, address):
    """Return the cost of a page whose rows are in the server's cache, which the goals assume."""
    cost_of(client, address)
    return cost_of(client, address)


@pytest.mark.usefixtures("_filled")
def test_every_page_keeps_its_budget(admin_client, monkeypatch):
    # On a busy machine a page would give up, and so look cheap.
    monkeypatch.setattr(timeouts, "LONGEST", "0")
    monkeypatch.setattr(previews, "_SECONDS", inf)
    monkeypatch.setattr(previews, "_AT_ONCE", "0")
    beyond, pages = [], NIGHT.pages()
    rounds = [[warm_cost_of(admin_client, one) for one in pages.values()] for _ in range(ROUNDS)]

    print("\n| page | statements | rows | scanned | partitions | best ms | median ms | goal |")
    for name, *costs in zip(pages, *rounds, strict=True):
        times = [cost.milliseconds for cost in costs]
        cost, budget = costs[-1], budget_of(name)
        print(
            f"| {name} | {len(cost.statements)} | {cost.rows:,} | {cost.scanned:,} "
            f"| {cost.partitions} | {min(times):.1f} | {median(times):.1f} "
            f"| {budget.milliseconds} |"
        )
        if not cost.is_within(budget):
            beyond.append(name)

    assert beyond == []
