"""A tenant's overrides of limits apply on whichever shard has its jobs."""

from __future__ import annotations

import pytest

from django_pgjobs import Limit
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.operations import TenantMove, change_limit
from django_pgjobs.shards import on_shard

from .conftest import ABROAD, layout

pytestmark = [pytest.mark.usefixtures("shards"), pytest.mark.slow]

CRM = Limit("crm", per_day=1, per_tenant=True, by="account")


def rates_on(alias):
    return sorted(LimitOverride.objects.using(alias).values_list("per_period", flat=True))


def test_every_shard_gets_an_override():
    change_limit(CRM, tenant=ABROAD, per_period=5)

    assert rates_on("home") == rates_on("eu") == [5]


def test_a_move_brings_the_overrides_that_the_target_lacks(settings):
    with on_shard("eu"):
        change_limit(CRM, tenant=ABROAD, per_period=5)
        change_limit(CRM, tenant=ABROAD, key="a", per_period=0)
        change_limit(CRM, tenant=ABROAD * 10, per_period=9)
    settings.PGJOBS = layout()

    TenantMove(None, ABROAD, source="eu", target="home").run()

    assert rates_on("home") == [0, 5]
