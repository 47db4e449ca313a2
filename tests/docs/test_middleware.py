"""The guide's recipe runs a job in the time zone of the request that enqueued it."""

from __future__ import annotations

import sys
from types import ModuleType

import pytest
from django.utils import timezone

from django_pgjobs import get_job
from django_pgjobs.testing import run_jobs

from .blocks import DOCS, blocks_of


def read_zone():
    return timezone.get_current_timezone_name()


async def aread_zone():
    return read_zone()


@pytest.mark.parametrize("handler", [read_zone, aread_zone])
def test_a_job_gets_the_time_zone_of_its_request(db, declare, settings, monkeypatch, handler):
    settings.TIME_ZONE = "America/Chicago"
    job = declare(handler)
    before_recipe = job.enqueue()
    blocks = blocks_of(DOCS / "guide" / "middleware.md")
    recipe, configuration = [block.code for block in blocks if "keep_time_zone" in block.code]
    module = ModuleType("shop.time_zones")
    exec(recipe, vars(module))  # noqa: S102
    monkeypatch.setitem(sys.modules, module.__name__, module)
    names = {}
    exec(configuration, names)  # noqa: S102
    settings.PGJOBS = names["PGJOBS"]
    with timezone.override("Asia/Tokyo"):
        from_tokyo = job.enqueue()
    from_elsewhere = job.enqueue()

    run_jobs()

    zones = [get_job(handle.id).result for handle in (before_recipe, from_tokyo, from_elsewhere)]
    assert zones == ["America/Chicago", "Asia/Tokyo", "America/Chicago"]
