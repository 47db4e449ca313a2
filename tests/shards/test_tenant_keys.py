"""A tenant's key goes to its shard, and moves with it."""

from __future__ import annotations

from datetime import timedelta
from uuid import UUID

import pytest

from django_pgjobs import JobContext, operations
from django_pgjobs.operations.actions.tenant_moves import TenantMove
from django_pgjobs.testing import run_jobs

from .conftest import layout

pytestmark = pytest.mark.django_db

ORG = UUID(int=7)


def test_jobs_and_schedules_keep_the_key_in_a_move(shards, settings, declare):
    @declare(name="whose", tenant_by="org_id")
    def whose(context: JobContext, org_id):
        return context.tenant

    settings.PGJOBS = layout(ORG)
    whose.enqueue(ORG)
    schedule = operations.put_schedule(
        whose, name="daily", cron="@daily", arguments={"org_id": ORG}
    )
    settings.PGJOBS = layout()

    moved = TenantMove(None, ORG, source="eu", target="home", patience=timedelta(0)).run()
    operations.run_schedule(schedule.pk)

    assert (moved.unfinished, moved.schedules) == (1, 1)
    assert [run.result for run in run_jobs()] == [ORG, ORG]
