"""The overview's button resumes a limit on every shard."""

from __future__ import annotations

import pytest

from django_pgjobs import Limit, models
from django_pgjobs.models.internal import LimitOverride
from django_pgjobs.operations import change_limit
from tests.night import ADMIN

from .conftest import ABROAD, down

pytestmark = [pytest.mark.usefixtures("shards"), pytest.mark.slow]


@pytest.fixture(params=["", f"tenant+{ABROAD}"])
def resume_url(request, shards, declare):
    """Pause a limit for all jobs or for one tenant, and return the URL that resumes it."""

    @declare(limits=Limit("crm", per_day=50, per_tenant=True))
    def sync():
        pass

    scope = {"tenant": ABROAD} if request.param else {}
    change_limit("crm", concurrency=0, per_period=80, **scope)
    return f"{ADMIN}limit/resume/?name=crm&key={request.param}&shard=home"


def numbers_on(alias):
    of_key = LimitOverride.objects.using(alias).values_list("concurrency", "per_period")
    limits = models.Limit.objects.using(alias)
    return of_key.first() or limits.values_list("at_a_time_override", "per_period_override").get()


def test_every_shard_is_resumed(admin_client, resume_url):
    admin_client.post(resume_url)

    assert numbers_on("home") == numbers_on("eu") == (None, 80)


def test_repeating_it_resumes_a_shard_that_was_down(admin_client, resume_url):
    with down("eu"):
        admin_client.post(resume_url)
    assert (numbers_on("home"), numbers_on("eu")) == ((None, 80), (0, 80))

    admin_client.post(resume_url)

    assert numbers_on("eu") == (None, 80)
