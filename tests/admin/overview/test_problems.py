"""The overview's problems about stuck work, and their buttons."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from django.urls import reverse

from django_pgjobs.admin.gates.batch_pages import BatchSummary
from django_pgjobs.handler.errors import NEEDS_NEWER_CODE
from django_pgjobs.operations.actions import pause_job
from django_pgjobs.store.maintenance.partitions import create_partition
from django_pgjobs.store.monitoring.lists import list_batches
from tests import factories
from tests.admin.conftest import VIEW_ALL
from tests.monitoring.backlogs import (
    ago,
    blocked,
    failing,
    hold_limit,
    old_batch,
    running_for,
    site,
)

__all__ = ["site"]


def overview_of(client):
    return client.get(reverse("admin:app_list", args=["django_pgjobs"]))


def fixes_of(client):
    return {problem.kind: fix for problem, fix in overview_of(client).context["problems"]}


@pytest.mark.slow
def test_each_problem_leads_to_its_remedy(admin_client, site):
    hung = running_for()
    failing(attempts=3, job_name="shop.flaky")
    factories.LimitFactory(name="bank_25")
    blocked("limit bank_25")
    pause_job(None, "shop.paused")
    blocked("job-pause shop.paused", job_name="shop.paused")
    factories.pending_job(queue_name="mial", scheduled_at=ago())
    old = factories.waiting_job("retryable", due_in=timedelta(hours=1), job_name="shop.old")
    factories.JobAttemptFactory(job_id=old.pk, job_name=old.job_name, fingerprint=NEEDS_NEWER_CODE)
    batch = old_batch()
    factories.waiting_job(
        "retryable", due_in=timedelta(hours=1), started_at=ago(), batch_id=batch.pk
    )
    expected = {
        "long_running": f"{hung.pk}/",
        "failing": "reschedule/?status=failed&job=shop.flaky",
        "blocked": "/limit/",
        "paused_job": "resume-job",
        "unserved_queue": "move/?queue=mial",
        "unknown_job": "move/?job=shop.old",
        "stalled_batch": "/activejob/",
    }

    fixes = fixes_of(admin_client)

    assert "force-stop" in fixes["long_running"].url
    for kind, part in expected.items():
        assert part in fixes[kind].url
        assert admin_client.get(fixes[kind].url).status_code == 200, kind


@pytest.mark.slow
def test_a_viewer_gets_links_instead_of_actions(viewer, site):
    running_for()
    factories.pending_job(queue_name="mial", scheduled_at=ago())

    fixes = fixes_of(viewer)

    assert all(fixes[kind].url == fixes[kind].about for kind in ("long_running", "unserved_queue"))


@pytest.mark.slow
def test_a_cause_shows_its_consequences(viewer, site):
    factories.LimitFactory()
    hold_limit(site, "limit bank", running_for())
    blocked("limit bank")

    assert "Limit &#x27;bank&#x27;" in overview_of(viewer).text


@pytest.mark.slow
def test_the_errors_message_needs_the_permission_to_view_payloads(client_of, site):
    failing(attempts=3)

    def message(*permissions):
        (problem, _fix), *_rest = overview_of(client_of(*permissions)).context["problems"]
        return problem.message

    assert (message(*VIEW_ALL), message(*VIEW_ALL, "view_payload")) == ("", "secret")


def test_a_hidden_cause_gives_way_to_its_symptom(client_of, site):
    factories.BreakerFactory(state="open")
    failing(attempts=3)

    assert "failing" in fixes_of(client_of("view_activejob"))


def test_a_stalled_batch_has_no_time_left(site):
    batch = old_batch()
    for _ in range(10):
        factories.completed_job(batch_id=batch.pk, completed_at=ago(timedelta(minutes=19)))
    running_for(batch_id=batch.pk)
    (row,) = list_batches(site, {batch.pk: ago()}, counted=100)

    assert BatchSummary(row).time_left is None
    assert BatchSummary(replace(row, last_at=ago(timedelta(0)))).time_left > timedelta(minutes=1)


@pytest.mark.parametrize("jobs", [0, 2])
def test_retries_are_shown_before_they_are_a_problem(admin_client, site, jobs):
    today = factories.server_now().date()
    create_partition(site, table="job_attempts", day=today, lock_timeout=timedelta(seconds=5))
    for _ in range(jobs):
        failing(attempts=1, since=timedelta(seconds=5))

    response = overview_of(admin_client)

    assert response.context["problems"] == []
    assert (f"{jobs} jobs have failed" in response.content.decode()) == bool(jobs)
