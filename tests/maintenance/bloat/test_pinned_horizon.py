"""A long-running transaction does not make claims slower and slower.

Not timed: what a claim costs is counted in pages, which do not depend on the machine.
"""

from __future__ import annotations

import pytest

from django_pgjobs.maintenance.bloat.epochs import EpochKeeper
from django_pgjobs.store.claim.claiming import stage_jobs
from django_pgjobs.store.maintenance.epochs import read_epochs
from tests.maintenance.held_vacuum import CLAIM, forgotten, pages
from tests.worker.claims import claimer, fill, finish

__all__ = ["forgotten"]

BATCH = 100
ROUNDS = 60


@pytest.fixture(autouse=True)
def _without_dead_rows(connection):
    """The rows that earlier tests have rolled back would count as pages too."""
    connection.execute("TRUNCATE jobs_active")


def keeper() -> EpochKeeper:
    return EpochKeeper(claims_per_epoch=200)


def pages_of_a_claim(name: str = "claim/claim_jobs") -> int:
    """Return how many pages the claim of one job reads."""
    return pages(name, CLAIM)


def put_through(connection, keeper: EpochKeeper | None) -> int:
    """Run jobs with 100 to 200 pending at all times; return what a claim costs afterward."""
    claims = claimer()
    fill(connection, 0, BATCH)
    for _ in range(ROUNDS):
        fill(connection, 0, BATCH)
        finish(connection, claims.claim(connection, BATCH))
        if keeper is not None:
            keeper.run_once(connection, batch_size=1000)
    return pages_of_a_claim()


@pytest.mark.slow
def test_with_epochs_a_claim_costs_no_more_than_at_first(connection, forgotten):
    fill(connection, 0, BATCH)
    first = pages_of_a_claim()

    last = put_through(connection, keeper())

    assert last < 3 * first


@pytest.mark.slow
def test_without_epochs_claims_get_slower(connection, forgotten):
    fill(connection, 0, BATCH)
    first = pages_of_a_claim()

    last = put_through(connection, keeper=None)

    assert last > 3 * first


def work_off(connection, keeper: EpochKeeper | None, *, tenants: int) -> tuple[int, int]:
    """Claim and complete most of a long backlog.

    Returns:
        What a claim cost before and after.
    """
    for tenant in range(tenants):
        fill(connection, tenant, (ROUNDS + 2) * BATCH // tenants)
    connection.execute("ANALYZE jobs_active")
    statements = ["claim/claim_jobs"] + ["claim/claim_jobs_of_tenant"] * (tenants == 1)
    first = max(pages_of_a_claim(name) for name in statements)
    claims = claimer()
    for _ in range(ROUNDS):
        finish(connection, claims.claim(connection, BATCH))
        if keeper is not None:
            keeper.run_once(connection, batch_size=1000)
    return first, max(pages_of_a_claim(name) for name in statements)


@pytest.mark.slow
@pytest.mark.parametrize("tenants", [1, 20])
def test_with_floors_a_long_backlog_costs_a_claim_nothing(connection, forgotten, tenants):
    first, last = work_off(connection, keeper(), tenants=tenants)

    assert read_epochs(connection).kept == 1
    assert last < 3 * first


@pytest.mark.slow
@pytest.mark.parametrize("tenants", [1, 20])
def test_without_floors_claims_get_slower(connection, forgotten, tenants):
    first, last = work_off(connection, None, tenants=tenants)

    assert last > 3 * first


SCHEDULE = """
    INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name)
    SELECT 1, now(), now() - interval '1 h' + number * interval '1 ms', 'scheduled', 'tests.noop'
    FROM generate_series(1, %s) AS number
"""


def stage_all(connection, keeper: EpochKeeper | None) -> tuple[int, int]:
    """Stage, claim and complete most of what is due.

    Returns:
        What it cost to stage one job before and after.
    """
    connection.execute(SCHEDULE, [(ROUNDS + 2) * BATCH])
    connection.execute("ANALYZE jobs_active")
    staging = {"limit": 1, "now": None}
    first = pages("claim/stage_jobs", staging)
    claims = claimer()
    for _ in range(ROUNDS):
        assert stage_jobs(connection, limit=BATCH).staged == BATCH
        finish(connection, claims.claim(connection, BATCH))
        if keeper is not None:
            keeper.run_once(connection, batch_size=1000)
    return first, pages("claim/stage_jobs", staging)


@pytest.mark.slow
def test_with_a_floor_staging_costs_no_more_than_at_first(connection, forgotten):
    first, last = stage_all(connection, keeper())

    assert last < 3 * first


@pytest.mark.slow
def test_without_a_floor_staging_gets_slower(connection, forgotten):
    first, last = stage_all(connection, None)

    assert last > 3 * first
