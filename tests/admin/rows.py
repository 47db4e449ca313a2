"""Rows for every page of the admin to show."""

from __future__ import annotations

from django.contrib import admin

from django_pgjobs.models import Quota
from tests import factories
from tests.admin.conftest import url

ADMINS = {
    model._meta.model_name: page
    for model, page in admin.site._registry.items()
    if model._meta.app_label == "django_pgjobs"
}


def rows():
    """Create a row for each page; return their keys by model."""
    return {
        "activejob": factories.pending_job(payload={"number": 1}).pk,
        "completedjob": factories.dead_job().pk,
        "breaker": factories.BreakerFactory().pk,
        "auditentry": factories.AuditEntryFactory().pk,
        "jobbatch": factories.JobBatchFactory().pk,
        "limit": factories.LimitFactory().pk,
        "quota": Quota.objects.create(max_pending_jobs=1).pk,
        "queueconfig": factories.PausedQueueFactory().pk,
        "tenantconfig": factories.TenantConfigFactory().pk,
        "cronschedule": factories.CronScheduleFactory(payload={"number": 1}).pk,
        "jobworker": worker().pk,
    }


def worker(**fields):
    """Return a worker that is alive."""
    from django_pgjobs.models import JobWorker

    now = factories.server_now()
    values = {"worker_id": "w/1", "hostname": "h", "pid": 1, "queues": ["default"]}
    times = {"started_at": now, "heartbeat_at": now}
    return JobWorker.objects.create(**{**values, "concurrency": 4, **times, **fields})


def every_url():
    """Yield the URL of each of our admin pages, with a row to show."""
    keys = rows()
    for name, page in ADMINS.items():
        for pattern in page.get_urls():
            if pattern.name is None:
                # Django's legacy URL of a row, which redirects to its page.
                yield f"{url(name)}{admin.utils.quote(keys[name])}/"
                continue
            kind = pattern.name.rpartition("_")[2]
            args = [admin.utils.quote(keys[name])] if "object_id" in str(pattern.pattern) else []
            yield url(name, kind, *args)


def jobs_of(tenant):
    """Write a row of each kind; return the keys by model."""
    fields = {"tenant_id": tenant, "job_name": "tests.mail", "queue_name": "email"}
    dead = factories.dead_job(fingerprint="f", error_class=f"Error{tenant}", **fields)
    factories.running_job(**fields)
    factories.cancelled_job(**fields)
    schedule = factories.CronScheduleFactory(name=f"schedule of {tenant}", tenant_id=tenant)
    return {
        "activejob": factories.pending_job(**fields).pk,
        "completedjob": dead.pk,
        "cronschedule": schedule.pk,
        "tenantconfig": factories.TenantConfigFactory(tenant_id=tenant).pk,
        "auditentry": factories.AuditEntryFactory(tenants=[tenant], subject=f"{tenant}").pk,
    }
