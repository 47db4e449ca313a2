"""The cost of a claim does not depend on the size of the queue: counted in pages, not timed."""

from __future__ import annotations

import pytest

from django_pgjobs.store.maintenance.epochs import (
    move_epoch,
    raise_epoch_low,
    use_floors,
    write_floors,
)
from tests.maintenance.held_vacuum import CLAIM, pages

FILL = """
    INSERT INTO jobs_active
        (epoch, tenant_id, created_at, scheduled_at, status, job_name, priority)
    SELECT last_value, number, now(), now() + %s::interval, %s, 'tests.noop', %s
    FROM jobs_epoch,
        generate_series(1, %s) AS number
"""


@pytest.fixture(autouse=True)
def _without_dead_rows(connection):
    """The rows that earlier tests have deleted would count as pages too."""
    connection.execute("TRUNCATE jobs_active")


def fill(connection, jobs: int, *, status: str = "pending", priority: int = 0) -> None:
    """Give this many tenants one job each."""
    delay = "0" if status == "pending" else "1 month"
    connection.execute(FILL, [delay, status, priority, jobs])
    connection.execute("ANALYZE jobs_active")


def keep_backlog(connection) -> None:
    """Leave all that is pending in an epoch that is kept."""
    epoch = move_epoch(connection)
    use_floors(connection, generation=write_floors(connection, epoch=epoch).generation)
    raise_epoch_low(connection, epoch=epoch)
    connection.execute("ANALYZE claim_floors")


@pytest.mark.parametrize("is_kept", [False, True], ids=["live", "kept"])
def test_a_claim_costs_no_more_with_more_tenants(connection, is_kept):
    costs = []
    for tenants in (100, 4_900):
        fill(connection, tenants)
        if is_kept:
            keep_backlog(connection)
        costs.append(pages("claim/claim_jobs", CLAIM))

    few, many = costs
    # Epochs add up a little; a walk over all tenants would cost fifty times as much.
    assert many < 4 * few


@pytest.mark.slow
@pytest.mark.parametrize("name", ["claim/claim_jobs", "claim/claim_jobs_of_tenant"])
def test_jobs_of_next_month_cost_a_claim_nothing_however_urgent(connection, name):
    fill(connection, 100)
    before = pages(name, CLAIM)

    fill(connection, 20_000, status="scheduled", priority=100)

    assert pages(name, CLAIM) <= before + 5
