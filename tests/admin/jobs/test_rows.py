"""What a job's row offers: an email's recipients, and a retry button if the job is dead."""

from __future__ import annotations

import re
from secrets import token_hex

import pytest
from django.contrib import admin
from django.urls import path

from django_pgjobs.admin import CompletedJobAdmin
from django_pgjobs.admin.jobs.columns import preview_payload
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob
from django_pgjobs.schema.mail_names import BULK_EMAIL_JOB, EMAIL_JOB
from tests import factories
from tests.admin.conftest import VIEW_ALL, url
from tests.admin.navigation import JOBS, page_of

pytestmark = pytest.mark.django_db

MAIL = {"mailer": None, "senders": ["shop@example.com"], "message_id": "<1@example.com>"}


def arguments_in(client):
    return [arguments for _job, _url, arguments, _cells in client.get(JOBS).context["rows"]]


@pytest.mark.parametrize("name", [EMAIL_JOB, BULK_EMAIL_JOB])
@pytest.mark.parametrize("size", [10, 10_000])
def test_an_email_is_known_by_its_recipients(operator, viewer, name, size):
    recipients = ["anna@example.com", "ben@example.com"]
    payload = MAIL | {"recipients": recipients, "content": token_hex(size)}
    factories.pending_job(job_name=name, payload=payload)

    assert arguments_in(operator) == ["anna@example.com, ben@example.com"]
    assert "anna@" not in viewer.get(JOBS).text


def test_encrypted_recipients_stay_hidden():
    payload = MAIL | {"recipients": {"$encrypted": "gAAAAsecret"}}

    assert preview_payload(payload, EMAIL_JOB) == "recipients=…"


def test_another_job_with_recipients_keeps_its_arguments(operator):
    factories.pending_job(payload={"order": 7, "recipients": ["anna@example.com"]})

    assert arguments_in(operator) == ["order=7 recipients=['anna@example.com']"]


def buttons_in(client, page):
    return re.findall(r'href="([^"]*)"[^>]*>Retry…', client.get(page).text)


def test_only_a_dead_job_has_a_retry_button(operator):
    dead = factories.dead_job(tenant_id=7)
    for create in (factories.cancelled_job, factories.completed_job, factories.failed_job):
        create(tenant_id=7)

    for page in (JOBS, f"{JOBS}?status=dead", page_of(7)):
        assert set(buttons_in(operator, page)) == {url("completedjob", "act-redrive", dead.pk)}


def test_the_retry_button_needs_the_permission_to_redrive(viewer):
    factories.dead_job()

    assert buttons_in(viewer, JOBS) == []


def test_the_retry_button_asks_first_and_is_audited(client_of):
    client, job = client_of(*VIEW_ALL, "redrive_job"), factories.dead_job()
    (button,) = buttons_in(client, JOBS)

    assert 'name="reason"' in client.get(button).text
    assert not ActiveJob.objects.exists()
    client.post(button, {"reason": "Fixed."})

    assert ActiveJob.objects.get().pk == job.pk
    assert AuditEntry.objects.get().reason == "Fixed."


class WithoutActions(CompletedJobAdmin):
    def get_urls(self):
        return [one for one in super().get_urls() if "_act-" not in (one.name or "")]


site = admin.AdminSite(name="plain")
site.register(CompletedJob, WithoutActions)
urlpatterns = [path("plain/", site.urls)]


@pytest.mark.urls(__name__)
def test_a_subclass_without_the_page_has_no_retry_button(operator):
    factories.dead_job()

    response = operator.get("/plain/django_pgjobs/completedjob/")

    assert (len(response.context["rows"]), "Retry…" in response.text) == (1, False)
