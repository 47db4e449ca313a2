"""The page of a successor links to the job that did its work, or to the hook that it waits for."""

from __future__ import annotations

import pytest

from django_pgjobs import JobContext, operations
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.monitoring.diagnosis import diagnose_row
from tests.admin.conftest import url
from tests.producer.attempts import running

pytestmark = pytest.mark.usefixtures("tables")


@pytest.fixture
def restart(declare):
    @declare(name="clean_up")
    def clean_up():
        pass

    @declare(name="export", unique_by=[], on_failure=clean_up)
    def export(context: JobContext, *, stops: bool):
        return None if stops and context.is_cancelled else "orders.csv"

    def restart(*, stops):
        old = export.enqueue(stops=stops)
        with running():
            old.cancel()
            return old, export.enqueue(stops=stops)

    return restart


def test_the_page_links_to_the_job_that_did_the_work(admin_client, restart):
    old, new = restart(stops=False)

    page = admin_client.get(url("completedjob", "change", new.id))

    link = f'<a href="{url("completedjob", "change", old.id)}">#{old.id}</a>'
    assert f"job {link} did the work" in page.text
    assert [event.text for event in page.context["events"]] == [
        "Enqueued",
        "completed without running",
    ]
    assert "orders.csv" in page.text


def test_only_the_successor_is_described_so(admin_client, restart):
    old, new = restart(stops=False)

    listed = admin_client.get(url("completedjob", "changelist")).text
    reasons = {
        job.pk: diagnose_row(job, shows_errors=True, tenants=None).reasons[0]
        for job in CompletedJob.objects.all()
    }

    assert listed.count("completed without running") == 1
    assert f"job #{old.id} did the work" in reasons[new.id]
    assert "did the work" not in reasons[old.id]


def test_the_page_links_to_the_hook(admin_client, restart):
    operations.pause_job("clean_up")
    _, new = restart(stops=True)
    hook = ActiveJob.objects.get(job_name="clean_up")

    page = admin_client.get(url("activejob", "change", new.id)).text

    link = f'<a href="{url("activejob", "change", hook.pk)}">#{hook.pk}</a>'
    assert f"on_failure hook, job {link} (clean_up)" in page
