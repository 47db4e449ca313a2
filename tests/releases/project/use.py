"""Use a database that fill.py has filled, with today's code: read it, and unblock its jobs."""

from __future__ import annotations

import json
import sys

import django
from fill import sql


def read(ids):
    from django.contrib.auth.models import User
    from django.test import Client
    from payroll.jobs import DETAILS, LETTER, Bonus, Currency
    from payroll.tasks import app

    from django_pgjobs import get_job
    from django_pgjobs.models import ActiveJob, CronSchedule

    assert get_job(ids["completed"]).result == DETAILS
    assert get_job(ids["dead"]).error == "The account is closed."
    assert get_job(ids["old"]).status == "completed"
    assert [one.outcome for one in ActiveJob.objects.history_of(ids["failed"]).attempts] == [
        "failed"
    ]
    if "approval" in ids:
        assert app.AsyncResult("counted").result == 30
        assert CronSchedule.objects.get(name="audit").cron_expression == "@every 3640d"
    if "letter" in ids:
        assert get_job(ids["letter"]).read_output().text == LETTER
    if "typed result" in ids:
        assert get_job(ids["typed result"]).result == Bonus(DETAILS["net"], Currency.EURO)

    client = Client()
    client.force_login(User.objects.get(username="operator"))
    lists = ["activejob", "completedjob", "jobattempt", "breaker", "cronschedule", "queueconfig"]
    pages = ["", *(f"{name}/" for name in lists), "tenantconfig/7/change/"]
    pages += [f"activejob/{job_id}/change/" for job_id in ids.values()]
    for page in pages:
        assert client.get(f"/admin/django_pgjobs/{page}", follow=True).status_code == 200, page


def use_format_13(ids):
    from payroll.jobs import COMPANY

    from django_pgjobs import get_job, operations
    from django_pgjobs.models import CronSchedule, JobBatch

    assert get_job(ids["with a tenant key"]).tenant == COMPANY
    assert {batch.is_chronological for batch in JobBatch.objects.all()} == {True}
    assert sql("SELECT concurrency, per_period FROM pgjobs_limit_overrides") == [(0, None)]
    assert get_job(ids["paused report"]).status == "blocked"
    operations.change_limit("reports", tenant=COMPANY, concurrency=None)
    operations.run_schedule(CronSchedule.objects.get(name="yearly").pk)


def use_format_19():
    from django_pgjobs import operations
    from django_pgjobs.models import TenantConfig

    assert TenantConfig.objects.get(tenant_id=8).paused_until
    assert operations.resume_tenant(8)
    assert TenantConfig.objects.get(tenant_id=8).max_concurrent_jobs == 2
    arguments = json.dumps({"label": "enqueued in SQL", "company": 8})
    sql("SELECT pgjobs_enqueue('payroll.jobs.file_taxes', %s)", arguments)


def unblock(ids):
    from django.contrib.auth.models import User
    from payroll import jobs

    from django_pgjobs import get_job, operations

    operator = User.objects.get(username="operator")
    operations.close_breaker("bank", user=operator)
    operations.resume("paused", user=operator)
    operations.redrive([ids["dead"]], user=operator)
    assert (
        jobs.pay.using(**{jobs.KEY_OPTION: "once"}).enqueue(label="twice").id == ids["scheduled"]
    )
    assert jobs.pay.enqueue(label="new").id > max(ids.values())
    if "booking" in ids:
        operations.cancel([ids["booking"]], user=operator)
        jobs.post.enqueue(account=1, label="post 6")
        assert not jobs.remind.enqueue(label="reminder").created
        # The rate limit is still used up, or else the mail would be pending.
        assert sql("SELECT uses FROM room_of_limit('limit mail', now())") == [(0,)]
        sql("UPDATE limits SET per_period_override = 2")
    if "approval" in ids:
        assert not get_job(ids["approval"]).send("first", "no")
        assert get_job(ids["approval"]).send("second", "too")
        assert operations.resume_job(jobs.archive, user=operator)
    if "refund" in ids:
        assert get_job(ids["refund"]).send("account", "DE02")
    if "paused report" in ids:
        use_format_13(ids)
    if "of a paused tenant" in ids:
        use_format_19()
    # An hour passes.
    sql("UPDATE jobs_active SET scheduled_at = now() WHERE scheduled_at > now()")
    sql("UPDATE jobs_active SET lease_expires = now() WHERE status = 'running'")


if __name__ == "__main__":
    django.setup()
    read(json.loads(sys.argv[1]))
    unblock(json.loads(sys.argv[1]))
