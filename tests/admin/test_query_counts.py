"""The number of queries that a page runs doesn't depend on the number of rows it shows."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs import enqueue_batch
from django_pgjobs.states import JobStatus
from tests import factories
from tests.admin.conftest import MODELS, url
from tests.admin.costs import budget_of, cost_of
from tests.app.jobs import noop
from tests.night import ADMIN, Night

pytestmark = pytest.mark.django_db


def add_one_of_everything(number, job):
    """Add a row to every list, with its own queue, tenant and names."""
    name, worker = f"name{number}", f"host{number}:1:a1b2"
    for queue in ("default", name):
        own = {"tenant_id": number, "queue_name": queue, "job_name": name}
        factories.pending_job(**own)
        factories.running_job(worker=worker, **own)
        factories.scheduled_job(**own)
        factories.failed_job(**own)
        factories.waiting_job("retryable", due_in=timedelta(hours=1), **own)
        factories.ActiveJobFactory(status="blocked", held_by=f"breaker {name}", **own)
        factories.completed_job(**own)
        factories.cancelled_job(**own)
        dead = factories.dead_job(fingerprint=name, **own)
    factories.JobAttemptFactory(job_id=job.pk, claim=100 + number, fingerprint=name)
    factories.JobWorkerFactory(worker_id=worker, queues=["default"])
    factories.PausedQueueFactory(queue_name=name)
    factories.TenantConfigFactory(tenant_id=number)
    factories.CronScheduleFactory(name=name, last_job_id=dead.pk)
    factories.LimitFactory(name=name)
    factories.BreakerFactory(name=name)
    factories.AuditEntryFactory()
    noop.using(after=job.pk).enqueue()
    enqueue_batch([noop.prepare()])


@pytest.mark.slow
def test_more_rows_need_no_more_queries(admin_client):
    job = factories.failed_job()
    pages = [
        ADMIN,
        *(url(model) for model in MODELS),
        *(f"{url('activejob')}?status={status}" for status in JobStatus.values),
        url("activejob", "change", job.pk),
        url("queueconfig", "change", "default"),
        url("jobattempt", "errors"),
        url("activejob", "cancel") + "?status=pending",
        url("completedjob", "redrive") + "?status=dead",
    ]

    def count_queries():
        return {page: len(cost_of(admin_client, page).statements) for page in pages}

    add_one_of_everything(1, job)
    few = count_queries()
    for number in (2, 3, 4):
        add_one_of_everything(number, job)

    assert all(few.values())
    assert count_queries() == few


@pytest.mark.slow
def test_every_page_has_a_budget_for_the_run_at_scale(connection):
    night = Night()
    night.fill(connection)

    assert all(budget_of(name) for name in night.pages())
