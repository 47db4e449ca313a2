"""The position and the mean weight that one claim passes on to the next."""

from __future__ import annotations

from random import Random

import pytest

from django_pgjobs.store.claim.claiming import Claim
from django_pgjobs.worker.claim.tenant_walk import TenantWalk

pytestmark = pytest.mark.quick


@pytest.fixture
def walk():
    return TenantWalk(after_tenant=0, mean_weight=10, offset=0.5)


def advance(walk, last_tenant, **found):
    usual = {"jobs": [object()], "carry": 0, "reach": 0.0, "mean_weight": 10, "is_truncated": True}
    walk.advance(
        Claim(last_tenant=last_tenant, sole_tenant=None, capped=[], **usual | found), Random(1)
    )


@pytest.mark.parametrize(("jobs", "position"), [([object()], (6, 2)), ([], (7, 0))])
def test_a_tenant_keeps_the_rest_of_its_share_only_if_it_yielded_a_job(walk, jobs, position):
    advance(walk, 7, jobs=jobs, carry=2)

    assert (walk.after_tenant, walk.carry) == position


def test_the_fraction_of_a_job_is_passed_on_to_the_next_tenants(walk):
    advance(walk, 7, reach=2.75)

    assert walk.offset == 0.25


def test_the_rounding_favors_no_tenant_over_time(walk):
    tenths = set()

    for _ in range(20):
        advance(walk, 7, is_truncated=False)
        tenths.add(int(10 * walk.offset))

    assert tenths == set(range(10))


def test_after_the_first_round_the_mean_weight_changes_only_when_a_round_ends(walk):
    means = []

    for tenant, weight in [(16, 20), (32, None), (0, 40), (16, 2), (0, 4)]:
        advance(walk, tenant, mean_weight=weight)
        means.append(walk.mean_weight)

    assert means == [20, 20, 30, 30, 3]


@pytest.mark.parametrize(("last_tenant", "carry", "has_ended"), [(0, 0, True), (1, 2, False)])
def test_a_walk_that_ends_at_its_start_is_a_round_unless_a_share_is_left(
    walk, last_tenant, carry, has_ended
):
    advance(walk, last_tenant, carry=carry)

    assert walk.has_full_round is has_ended
