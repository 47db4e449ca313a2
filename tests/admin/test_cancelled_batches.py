"""The button that cancels a batch as a whole."""

from __future__ import annotations

import pytest
from django.contrib import admin

from django_pgjobs import enqueue_batch, get_job
from django_pgjobs.admin.gates import batch_pages
from django_pgjobs.models import ActiveJob, AuditEntry, BulkAct, CompletedJob, JobBatch
from django_pgjobs.operations import bulk
from django_pgjobs.operations.actions import batches
from tests import factories

from .conftest import messages_of, url

pytestmark = pytest.mark.django_db

NEEDED = ("view_jobbatch", "view_activejob", "cancel_job")


@pytest.fixture
def part(declare):
    @declare
    def part() -> None:
        pass

    return part


@pytest.fixture
def batch(part):
    return enqueue_batch([part.prepare()] * 3, name="May import")


def page_of(batch):
    return f"{url('jobbatch', 'cancel')}?id={batch.id}"


def test_the_button_cancels_the_members_and_those_added_later(client_of, batch, part):
    client = client_of(*NEEDED)
    running = factories.running_job(batch_id=batch.id)
    assert page_of(batch) in client.get(url("jobbatch", "change", batch.id)).text
    assert "May import" in client.get(page_of(batch)).context["title"]
    assert batch.progress().cancelled == 0

    client.post(page_of(batch), {"reason": "Wrong file."})
    part.using(batch=batch.id).enqueue()

    assert list(ActiveJob.objects.values_list("pk", "cancel_requested")) == [(running.pk, True)]
    entry = AuditEntry.objects.get(act="cancel batch")
    assert (entry.actor, entry.reason) == (client.user.username, "Wrong file.")
    assert not BulkAct.objects.exists()


def test_a_bulk_action_cancels_the_rest_of_a_large_batch(operator, batch, part, monkeypatch):
    for module in (batches, batch_pages):
        monkeypatch.setattr(module, "BATCH", 2)
    other = part.enqueue()

    operator.post(page_of(batch), {"reason": ""})
    assert batch.progress().unfinished == 1
    bulk.work_on(BulkAct.objects.get(total=1).pk)

    assert ActiveJob.objects.get().pk == other.id


def test_a_batch_that_has_finished_meanwhile_gets_a_warning(operator, batch):
    batch.cancel()

    response = operator.post(page_of(batch), {"reason": ""}, follow=True)

    assert [message.level_tag for message in response.context["messages"]] == ["warning"]
    assert "May import" in messages_of(response)[0]


def test_a_cancelled_batch_says_so_until_it_is_retried(operator, batch, part):
    factories.completed_job(batch_id=batch.id, job_name=part.name)
    path = url("jobbatch", "change", batch.id)
    operator.post(page_of(batch), {"reason": "Wrong <file>."})

    page = operator.get(path).text

    assert '<li class="pg-cancelled">' in page
    assert "1 of 4 jobs completed" in page
    assert "pg-state pg-completed" not in page
    assert f"Cancelled by {operator.user.username}. Reason: Wrong &lt;file&gt;." in page
    assert ">cancelled<" in operator.get(url("jobbatch"), {"finished": ""}).text
    get_job(CompletedJob.objects.filter(status="cancelled").first().pk).redrive()
    assert "Cancelled by" not in operator.get(path).text
    assert ">cancelled<" not in operator.get(url("jobbatch")).text


def test_who_cancelled_a_batch_and_why_needs_the_audit_log(client_of, batch):
    batch.cancel(reason="Fraud.")

    page = client_of("view_jobbatch").get(url("jobbatch", "change", batch.id)).text

    assert ("3 jobs were cancelled" in page, "Fraud." in page) == (True, False)


@pytest.mark.parametrize("status", ["completed", "cancelled"])
def test_a_batch_is_green_only_if_no_member_was_cancelled(viewer, status):
    batch = factories.JobBatchFactory()
    getattr(factories, f"{status}_job")(batch_id=batch.id)

    assert f'<li class="pg-{status}">' in viewer.get(url("jobbatch", "change", batch.id)).text


def test_a_batch_that_runs_on_for_other_tenants_is_not_called_cancelled(viewer, batch):
    JobBatch.objects.update(cancelled_at=factories.server_now(), cancelled_tenants=[7])

    assert '<li class="pg-running">' in viewer.get(url("jobbatch", "change", batch.id)).text


@pytest.mark.parametrize("missing", NEEDED)
def test_the_page_needs_each_permission(client_of, batch, missing):
    client = client_of(*set(NEEDED) - {missing})

    assert client.post(page_of(batch), {"reason": ""}).status_code == 403
    assert batch.progress().cancelled == 0


@pytest.mark.parametrize("missing", [None, "view_activejob", "cancel_job"])
def test_the_button_needs_the_permissions_of_its_page(client_of, batch, missing):
    client = client_of(*set(NEEDED) - {missing})

    for path in (url("jobbatch"), url("jobbatch", "change", batch.id)):
        assert (page_of(batch) in client.get(path).text) is (missing is None)


def test_a_user_who_is_limited_to_tenants_has_no_such_page(operator, batch, settings):
    settings.PGJOBS = {"OPERATOR_TENANTS": "tests.operators.only_tenant_7"}

    assert operator.post(page_of(batch), {"reason": ""}).status_code == 403


def test_a_user_from_whom_jobs_are_hidden_cannot_cancel_a_batch(operator, batch, monkeypatch):
    page = admin.site.get_model_admin(ActiveJob)
    monkeypatch.setattr(page, "get_queryset", lambda _: ActiveJob.objects.filter(priority=9))

    assert page_of(batch) not in operator.get(url("jobbatch", "change", batch.id)).text
    assert operator.post(page_of(batch), {"reason": ""}).status_code == 403
    assert batch.progress().cancelled == 0
