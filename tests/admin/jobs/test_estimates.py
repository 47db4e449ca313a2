"""The time that a running job has left, according to its page."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.db import connection
from django.db.models import F

from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.store.finish.finishing import report_progress
from tests import factories
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db


def report_hourly(job, *counts):
    """Report each count out of 100, an hour after the one before."""
    for count in counts:
        times = ("locked_at", "advanced_at", "baseline_at")
        ActiveJob.objects.update(**{name: F(name) - timedelta(hours=1) for name in times})
        progress = {(job.pk, job.fence_token): json.dumps({"current": count, "total": 100})}
        assert report_progress(connection, progress, worker_id=factories.WORKER)


def page_of(client, job):
    return client.get(url("activejob", "change", job.pk)).text


@pytest.mark.parametrize("counts", [(60, 70, 80), (0, 70, 80), (10, 90, 70, 80)])
def test_a_resumed_job_is_estimated_by_what_this_attempt_did(viewer, counts):
    job = factories.running_job(attempt=2)

    report_hourly(job, *counts)

    assert "80% done, about 2 h" in page_of(viewer, job)


def test_a_new_attempt_has_no_estimate_until_it_advances(viewer):
    job = factories.running_job(attempt=2, baseline=10, baseline_at=factories.server_now())

    report_hourly(job, 80)

    assert "80% done." in page_of(viewer, job)


@pytest.mark.parametrize(("attempt", "text"), [(1, "80% done, about"), (2, "80% done.")])
def test_with_an_older_worker_only_the_first_attempt_is_estimated(viewer, attempt, text):
    stale = {"baseline": 10, "baseline_at": factories.server_now() - timedelta(days=1)}
    job = factories.running_job(attempt=attempt, progress={"current": 80, "total": 100}, **stale)

    assert text in page_of(viewer, job)


def test_an_earlier_attempt_is_not_mistaken_for_the_running_one(viewer):
    job = factories.running_job(attempt=2)
    JobAttempt.objects.update(release="v1", error_class="KeyError")

    page = page_of(viewer, job)

    assert "<dt>Failed in release</dt><dd>v1" in page
    assert "KEEP_LOGS" not in page
