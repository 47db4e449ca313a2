"""A job's page says who has cancelled it."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs import monitoring, operations
from django_pgjobs.models import CompletedJob
from tests.admin.conftest import url
from tests.app.jobs import noop
from tests.management.output_lines import run
from tests.store.calls import claim_jobs

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize(
    ("stop", "reason", "shown"),
    [
        (operations.cancel, "", "Cancelled by application code."),
        (operations.cancel, "paid twice", "Cancelled by application code: paid twice"),
        (operations.force_stop, "", "Force stopped by application code."),
    ],
)
def test_code_is_called_application_code_only_on_the_pages(admin_client, stop, reason, shown):
    job = noop.enqueue()
    if stop is operations.force_stop:
        claim_jobs(connection)
    stop(job.id, reason=reason)

    page = admin_client.get(url("completedjob", "change", job.id)).text

    assert shown in page
    assert "by the system" not in page
    assert "by the system" not in admin_client.get(url("completedjob")).text
    assert "by the system" in CompletedJob.objects.get().error_message


def test_a_reason_is_shown_as_it_was_written(admin_client, admin_user):
    job = noop.enqueue()
    operations.cancel(job.id, user=admin_user, reason="Cancelled by the system.")

    page = admin_client.get(url("completedjob", "change", job.id)).text

    assert "Cancelled by admin: Cancelled by the system." in page


@pytest.mark.parametrize("reason", ["", "Cancelled by the system."])
def test_why_displays_the_same_but_its_json_has_the_stored_text(reason):
    job = noop.enqueue()
    operations.cancel(job.id, reason=reason)
    stored = CompletedJob.objects.get().error_message

    text = " ".join(run("pgjobs_why", job.id))

    assert stored.replace("the system", "application code", 1) in text
    assert stored in " ".join(run("pgjobs_why", job.id, "--json"))
    assert stored in monitoring.diagnose(job.id).reasons[0]
