"""The pages of batches and schedules still tell what happened to jobs that were deleted early."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from django.db import connections
from django.urls import reverse

from django_pgjobs import enqueue_batch, operations
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.maintenance.partitions import HistoryPruner
from django_pgjobs.models import CompletedJob, CronSchedule
from django_pgjobs.models.internal import BatchOutcome
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.admin.conftest import url
from tests.admin.schedules.pages import page_of
from tests.maintenance.schedules import DEFAULTS

AT_ONCE = -timedelta(days=1)


def delete_early(**retentions):
    pruner = HistoryPruner(**{"queue_retention": {}, "job_retention": {}, **retentions})
    return pruner.run_once(connections["default"].connection, batch_size=100).touched


@pytest.fixture
def import_row(db, declare):
    @declare(max_attempts=1)
    def import_row(is_valid=True):
        if not is_valid:
            raise ValueError("No such book.")

    return import_row


def text_of(client, batch):
    return client.get(url("jobbatch", "change", batch.id)).text


def counts_on(client, batch):
    """Return the counts of the headline and of the step."""
    return re.findall(r"\d+ of \d+", text_of(client, batch))


@pytest.mark.quick
@pytest.mark.parametrize(
    ("retentions", "deleted"),
    [({}, 0), ({"success_retention": AT_ONCE}, 3), ({"queue_retention": {"default": AT_ONCE}}, 5)],
)
def test_a_batch_counts_each_member_once(viewer, import_row, retentions, deleted):
    batch = enqueue_batch([import_row.prepare(number < 3) for number in range(5)])
    run_jobs(raise_errors=False)

    assert len(delete_early(**retentions)) == deleted

    assert counts_on(viewer, batch) == ["3 of 5", "3 of 5"]
    assert batch.progress().completed == 3


def test_an_unfinished_batch_keeps_its_progress(viewer, import_row):
    batch = enqueue_batch([import_row.prepare(), import_row.using(delay="1 day").prepare()])
    run_jobs()

    assert delete_early(success_retention=AT_ONCE)

    assert counts_on(viewer, batch) == ["1 of 2", "1 of 2"]


def test_a_batch_whose_jobs_are_all_deleted_keeps_its_figures(viewer, import_row):
    batch = enqueue_batch([import_row.prepare(), import_row.prepare()])
    run_jobs()
    (before,) = viewer.get(url("jobbatch") + "?finished").context["batches"]

    assert delete_early(success_retention=AT_ONCE)

    assert viewer.get(url("jobbatch") + "?finished").context["batches"] == [before]
    assert counts_on(viewer, batch) == ["2 of 2", "2 of 2"]

    # As an earlier release saved them.
    BatchOutcome.objects.update(completed_at=None)
    assert counts_on(viewer, batch) == ["2 of 2", "2 of 2"]


def test_a_step_with_a_deleted_job_claims_no_duration(viewer, import_row):
    batch = enqueue_batch([import_row.prepare(), import_row.prepare()])
    run_jobs()
    assert "completed in" in text_of(viewer, batch)

    operations.purge([CompletedJob.objects.earliest("pk").pk])

    assert "completed in" not in text_of(viewer, batch)


@pytest.fixture(params=["scheduled", "manual"])
def schedule(request, import_row):
    """Return a schedule whose only run has completed."""
    since = factories.server_now() - timedelta(minutes=1)
    schedule = factories.CronScheduleFactory(job_name=import_row.name)
    if request.param == "manual":
        operations.run_schedule(schedule.pk)
    else:
        CronSchedule.objects.update(active_since=since)
        scheduler = Scheduler(registry=registry, defaults=DEFAULTS)
        scheduler.run_once(connections["default"].connection, batch_size=10)
    run_jobs()
    schedule.refresh_from_db()
    return schedule


def last_runs(client):
    """Return the status and duration of the last run, in the list and on the overview."""
    (line,) = client.get(url("cronschedule")).context["schedules"]
    (row,) = client.get(reverse("admin:app_list", args=["django_pgjobs"])).context["schedules"]
    return [(line.last.row.status, line.last.row.took), (row.status, row.took)]


def test_a_schedule_keeps_its_last_run(viewer, schedule):
    before = last_runs(viewer)
    link = url("completedjob", "change", schedule.last_job_id)
    assert link in page_of(viewer, schedule)

    assert delete_early(success_retention=AT_ONCE) == [schedule.last_job_id]

    assert last_runs(viewer) == before
    assert [status for status, _took in before] == ["completed", "completed"]
    assert f"#{schedule.last_job_id}: completed" in page_of(viewer, schedule)
    assert link not in page_of(viewer, schedule)


def test_a_purged_run_is_not_taken_for_a_success(viewer, schedule):
    operations.purge([schedule.last_job_id])

    assert last_runs(viewer) == [(None, None), (None, None)]
