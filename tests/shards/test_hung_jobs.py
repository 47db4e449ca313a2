"""A hung job is inspected and force stopped on its own shard."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs import get_job, operations
from django_pgjobs.models import ActiveJob, AuditEntry
from django_pgjobs.operations.actions.inspections import start_inspection
from django_pgjobs.shards import on_shard
from tests import factories


def test_a_job_on_another_shard_is_inspected_and_stopped(shards):
    with on_shard("eu"):
        job = factories.running_job()

    assert start_inspection(None, job.id, duration=timedelta(minutes=1))
    assert ActiveJob.objects.using("eu").get().inspect_until
    assert operations.force_stop(job.id)

    assert get_job(job.id).status == "cancelled"
    assert AuditEntry.objects.using("eu").get().act == "force stop job"
