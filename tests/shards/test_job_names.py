"""Pausing, moving and enqueueing by job name, with several shards."""

from __future__ import annotations

from io import StringIO

import pytest
from django.core.management import call_command

from django_pgjobs import operations
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.models.job_names import JobPause
from django_pgjobs.operations.actions.moves import OTHER_SHARD
from django_pgjobs.shards import ask_each
from django_pgjobs.testing import run_jobs

from .conftest import ABROAD, AT_HOME, layout
from .jobs import where

pytestmark = pytest.mark.usefixtures("shards")


@pytest.mark.slow
def test_a_pause_holds_on_all_shards():
    for tenant in (AT_HOME, ABROAD):
        where.using(tenant=tenant).enqueue()

    operations.pause_job(where)
    assert run_jobs() == []
    operations.resume_job(where)
    assert len(run_jobs()) == 2


def test_a_paused_job_is_not_moved_to_a_shard_where_it_would_run(settings):
    where.using(tenant=ABROAD).enqueue()
    operations.pause_job(where)
    JobPause.objects.using("home").all().delete()
    settings.PGJOBS = layout()

    with pytest.raises(OperationError, match=where.name):
        operations.TenantMove(None, ABROAD, source="eu", target="home").run()


def test_a_job_is_not_moved_to_a_queue_of_another_shard():
    home, abroad = (where.using(tenant=tenant).enqueue().id for tenant in (AT_HOME, ABROAD))

    done = operations.move([home, abroad], queue="events")

    assert (done.moved, done.refused) == ([abroad], [(home, OTHER_SHARD)])


@pytest.mark.slow
def test_the_command_enqueues_and_logs_on_the_shard_of_the_job():
    call_command("pgjobs_enqueue", where.name, tenant=ABROAD, stdout=StringIO())

    counts = ask_each(lambda: (ActiveJob.objects.count(), AuditEntry.objects.count()))
    assert counts == {"home": (0, 0), "eu": (1, 1)}
