"""The successor of a cancelled job is on that job's shard, and moves with its tenant."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import JobContext
from django_pgjobs.operations.actions.tenant_moves import TenantMove
from django_pgjobs.shards import on_shard
from django_pgjobs.testing import run_jobs
from tests.producer.attempts import running

from .conftest import ABROAD, layout

pytestmark = [pytest.mark.usefixtures("shards"), pytest.mark.slow]


@pytest.mark.parametrize("shard", ["eu", "home"])
@pytest.mark.parametrize("label", ["aware", "unaware"])
def test_a_restarted_export_is_written_once(declare, settings, label, shard):
    settings.PGJOBS = layout(ABROAD)
    done = []

    @declare(name="export", unique_by=[], unique_for="1 hour")
    def export(context: JobContext, label: str):
        if label == "unaware" or not context.is_cancelled:
            done.append((label, context.database))

    its_export = export.using(tenant=ABROAD)
    old = its_export.enqueue(label)
    with on_shard("eu"), running():
        assert old.cancel()
        assert its_export.enqueue("new").created
    if shard == "home":
        settings.PGJOBS = layout()
        TenantMove(None, ABROAD, source="eu", target="home", patience=timedelta(0)).run()
    run_jobs()

    assert done == [("unaware", "eu") if label == "unaware" else ("new", shard)]
    assert not its_export.enqueue("duplicate").created
