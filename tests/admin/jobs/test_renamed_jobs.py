"""The admin's lists and bulk actions select a renamed job under all of its names."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import operations
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob, BulkAct, CompletedJob
from django_pgjobs.operations import UnfinishedFilter, UnsuccessfulFilter
from django_pgjobs.operations.bulk import work_on
from tests import factories
from tests.admin.conftest import url
from tests.night import ADMIN

pytestmark = pytest.mark.django_db

NEW = "docs.paginate"
OLD = "docs.cut_up"


@pytest.fixture(autouse=True)
def paginate(declare):
    @declare(name=NEW, former_names=[OLD])
    def paginate(): ...

    for name in (OLD, NEW, "docs.other"):
        factories.pending_job(job_name=name)
        factories.dead_job(job_name=name)
    return paginate


def waiting():
    return set(ActiveJob.objects.values_list("job_name", flat=True))


@pytest.mark.parametrize("status", ["pending", "dead"])
def test_a_list_includes_former_names(admin_client, status):
    def listed(**query):
        page = admin_client.get(url("activejob"), {"status": status, **query}, follow=True)
        return {row[0].job_name for row in page.context["rows"]}

    assert listed(job=NEW) == listed(q=f"job:{NEW}") == {OLD, NEW}
    assert listed(job=OLD) == {OLD}


def test_a_bulk_action_keeps_the_names_that_it_started_with(paginate):
    wanted = UnfinishedFilter(job="paginate")
    assert operations.preview_bulk_action(wanted).count == 2
    action_id = operations.start_bulk_action("cancel", wanted)
    registry.remove(paginate.definition)

    work_on(action_id)

    assert waiting() == {"docs.other"}


def test_a_bulk_action_that_was_stored_without_former_names_gets_none(paginate):
    action_id = operations.start_bulk_action("purge", UnfinishedFilter(job=paginate))
    BulkAct.objects.update(options={})

    work_on(action_id)

    assert waiting() == {OLD, "docs.other"}


def test_a_breaker_lists_the_error_of_a_former_name_once(admin_client):
    factories.BreakerFactory(name="erp", state="open", job_names=[NEW, OLD])
    job = factories.pending_job(job_name=OLD)
    factories.JobAttemptFactory(job_id=job.pk, job_name=OLD, fingerprint="f", error_class="a.Down")

    errors = admin_client.get(url("breaker", "change", "erp")).context["errors"]

    assert [row.group.fingerprint for row in errors] == ["f"]


def test_a_redrive_by_the_current_name_replaces_the_advice_on_a_former_one(admin_client):
    CompletedJob.objects.exclude(job_name=OLD).delete()
    CompletedJob.objects.update(completed_at=factories.server_now() - timedelta(minutes=1))
    assert "then retry the job" in admin_client.get(ADMIN).text

    operations.start_bulk_action("redrive", UnsuccessfulFilter(job=NEW))

    assert "then retry the job" not in admin_client.get(ADMIN).text
