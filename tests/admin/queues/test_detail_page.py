"""The page of a queue."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.models import AuditEntry, QueueConfig
from django_pgjobs.operations import actions
from tests import factories
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db


def test_a_paused_queue_shows_the_reason_and_its_pending_jobs(operator):
    due = factories.server_now() - timedelta(hours=1)
    factories.pending_jobs(2, queue_name="email", tenant_id=7, scheduled_at=due)
    factories.JobWorkerFactory(queues=["email", "bulk"])
    actions.pause(None, "email", reason="The templates are being migrated.")

    response = operator.get(url("queueconfig", "change", "email"))

    text = response.content.decode()
    assert "The templates are being migrated." in text
    assert f"{url('queueconfig', 'resume')}?queue=email" in text
    assert response.context["row"].is_late
    (worker,) = response.context["workers"]
    assert worker.others == "bulk"
    (line,) = response.context["pending"]
    assert (line.found.jobs, line.tenants) == (2, [(7, 2)])


def test_a_queue_without_a_row_can_be_given_a_target(operator):
    page = url("queueconfig", "change", "exports")

    operator.post(page, {"target": "15 min", "priority_aging": ""})

    assert QueueConfig.objects.get(pk="exports").target == timedelta(minutes=15)
    assert AuditEntry.objects.filter(subject="exports").exists()
    assert 'value="15 min"' in operator.get(page).content.decode()


def test_a_viewer_cannot_change_the_settings(viewer):
    page = url("queueconfig", "change", "email")

    assert b"<form method" not in viewer.get(page).content.split(b'id="pgjobs"')[1]
    assert viewer.post(page, {"target": "1 s"}).status_code == 403


def test_an_invalid_queue_name_is_not_found(operator):
    assert operator.get(url("queueconfig", "change", "a b")).status_code == 404
