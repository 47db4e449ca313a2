"""The scheduling guide's recipe for a schedule with an end date."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import CronSchedule
from django_pgjobs.testing import advance, run_jobs
from tests.docs.blocks import DOCS, blocks_of
from tests.factories import server_now

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize("decorator", ["@job", '@job(tenant_by="campaign")'])
def test_a_campaign_runs_until_its_end_which_can_be_moved(monkeypatch, settings, decorator):
    settings.TIME_ZONE = "UTC"
    monkeypatch.setattr(registry, "_definitions", dict(registry._definitions))
    blocks = blocks_of(DOCS / "guide/scheduling.md")
    (recipe,) = [block.code for block in blocks if "def start_campaign" in block.code]
    sent = []
    names = {"__name__": __name__, "mail_offer": sent.append}
    exec(recipe.replace("@job", decorator), names)  # noqa: S102

    names["start_campaign"]("spring", server_now())
    names["start_campaign"]("spring", server_now() + timedelta(days=2))
    for _ in range(3):
        advance("1d", schedules=["spring"])
        run_jobs()

    assert sent == ["spring"] * 2
    assert not CronSchedule.objects.filter(name="spring").exists()
