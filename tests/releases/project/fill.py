"""Fill a database through the API and the workers of whichever release is on the path.

The ids of the jobs are printed as JSON, by their labels.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from datetime import timedelta
from importlib import import_module
from threading import Event
from time import monotonic

import django
from django.core.management import call_command
from django.db import connection
from django.utils import timezone

IDS = {}


def sql(text, *params):
    with connection.cursor() as cursor:
        cursor.execute(text, params or None)
        return cursor.fetchall() if cursor.description else None


def enqueue(job, label, at_first=None, arguments=None, **options):
    arguments = (arguments or {}) | ({"at_first": at_first} if at_first else {})
    enqueued = job.using(**options).enqueue(label=label, **arguments)
    IDS[label] = enqueued.id
    return enqueued


def work_until(condition, *options):
    """Run a worker until a SQL condition holds, and kill it."""
    from payroll.jobs import VERSION

    command = [sys.executable, "-m", "django", "pgjobs_worker", *options]
    if VERSION >= (0, 15):
        command.append("--no-maintain")
    with subprocess.Popen(command, env=os.environ | {"FILLING": "1"}, stdout=sys.stderr) as worker:
        try:
            deadline = monotonic() + 60
            while not sql(f"SELECT {condition}")[0][0]:
                assert monotonic() < deadline, sql("TABLE jobs_active")
                Event().wait(0.05)
        finally:
            worker.kill()


def import_private(path, former_path):
    """Return a private module, wherever this release has it."""
    try:
        return import_module(f"django_pgjobs.{path}")
    except ModuleNotFoundError:
        return import_module(f"django_pgjobs.{former_path}")


def import_actions():
    return import_private("operations.actions", "administration.operations")


def configure():
    from django.contrib.auth.models import Permission, User
    from payroll import jobs

    from django_pgjobs.models import QueueConfig, TenantConfig

    operations = import_actions()
    if jobs.VERSION < (0, 14):
        from django_pgjobs.administration import schedules
    else:
        schedules = import_module(".schedules", operations.__name__)

    operator = User.objects.create(username="operator", is_staff=True)
    operator.user_permissions.set(
        Permission.objects.filter(content_type__app_label="django_pgjobs")
    )
    has_rate = hasattr(TenantConfig, "max_enqueue_per_minute")
    TenantConfig.objects.create(
        tenant_id=7,
        max_concurrent_jobs=3,
        quota_weight=30,
        **({"max_enqueue_per_minute": 600} if has_rate else {}),
    )
    QueueConfig.objects.create(queue_name="aging", priority_aging=timedelta(minutes=1))
    operations.pause(operator, "paused")
    schedule = schedules.put_schedule(
        operator,
        jobs.pay,
        name="payday",
        cron="0 6 1 1 *",
        tenant=7,
        arguments={"label": "payday"},
    )
    schedules.run_schedule(operator, schedule.pk)


def fill_format_1():
    from payroll.jobs import DETAILS, KEY_OPTION, LATER, declare, pay, transfer

    operations = import_actions()
    enqueue(pay, "completed", arguments={"details": DETAILS}, tenant=7, tags=["january"])
    enqueue(pay, "old")
    enqueue(pay, "dead", "fail", max_attempts=1)
    enqueue(pay, "failed", "retry")
    enqueue(pay, "retryable", "snooze")
    enqueue(pay, "running", "hang")
    enqueue(pay, "cancelling", "hang")
    enqueue(pay, "scheduled", delay=LATER, expires=LATER, **{KEY_OPTION: "once"})
    operations.cancel(None, [enqueue(pay, "cancelled", delay=LATER).id], reason="A mistake.")
    work_until(
        "NOT EXISTS (SELECT FROM jobs_active WHERE status = 'pending') "
        "AND (SELECT count(*) FROM jobs_active WHERE status = 'running') = 2"
    )
    operations.cancel(None, [IDS["cancelling"]])

    operations.open_breaker(None, "bank", reason="It is down.")
    operations.open_breaker(None, "tax office")
    enqueue(transfer, "behind an open breaker")
    enqueue(declare, "behind a half-open breaker")
    enqueue(pay, "paused", queue="paused")


def fill_format_2():
    from payroll import jobs

    from django_pgjobs import enqueue_batch
    from django_pgjobs.models import Quota

    Quota.objects.create(queue_name="mail", max_pending_jobs=1000)
    for number in range(1, 6):
        enqueue(jobs.post, f"post {number}", arguments={"account": 1})
    enqueue(jobs.mail, "mail 1")
    enqueue(jobs.mail, "mail 2")
    enqueue(jobs.remind, "reminder")
    enqueue(jobs.import_rows, "import")
    enqueue(jobs.book, "booking", delay=jobs.LATER)
    enqueue(jobs.pay, "child", after=enqueue(jobs.pay, "parent", delay=jobs.LATER))
    enqueue_batch(
        [
            jobs.pay.prepare(label="member 1"),
            jobs.pay.using(delay=jobs.LATER).prepare(label="member 2"),
        ],
        on_success=jobs.pay.prepare(label="callback"),
    )


def fill_format_3():
    from celery import chord
    from payroll import jobs, tasks

    from django_pgjobs import operations

    approval = enqueue(jobs.approve, "approval", arguments={"parent_id": IDS["parent"]})
    approval.send("first", "yes")
    operations.put_schedule(jobs.pay, name="audit", every="520w", arguments={"label": "audit"})
    operations.pause_job(jobs.archive)
    enqueue(jobs.archive, "archive", arguments={"columns": {"surname": "Doe", "id": 7}})
    members = [
        tasks.count_hours.s(30).set(task_id="counted"),
        tasks.count_hours.s(8).set(countdown=jobs.LATER.total_seconds()),
    ]
    chord(members)(tasks.add_hours.s())
    work_until(
        "NOT EXISTS (SELECT FROM jobs_active "
        "WHERE queue_name = 'celery' AND status IN ('pending', 'running'))",
        "--queues=celery",
    )


def fill_format_4():
    from payroll import jobs

    enqueue(jobs.refund, "refund")
    enqueue(jobs.pay, "not needed", after_failed=enqueue(jobs.pay, "with a fallback"))


def fill_format_12():
    from payroll import jobs

    enqueue(jobs.calculate, "typed result")
    parent = enqueue(jobs.calculate, "purged parent")
    enqueue(jobs.announce, "announcement", after=parent, delay=jobs.LATER)


def fill_format_13():
    from payroll import jobs

    from django_pgjobs import operations

    operations.change_limit("reports", tenant=jobs.COMPANY, concurrency=0)
    enqueue(jobs.report, "paused report", tenant=jobs.COMPANY)
    enqueue(jobs.pay, "with a tenant key", tenant=jobs.COMPANY)


def fill_format_19():
    from payroll import jobs

    from django_pgjobs import operations

    operations.change_tenant(8, cap=2)
    operations.pause_tenant(8, until=timezone.now() + jobs.LATER)
    enqueue(jobs.file_taxes, "of a paused tenant", arguments={"company": 8})


def purge_parent():
    """Leave a typed result that only the name in its dependency can rebuild."""
    from django_pgjobs import operations

    operations.purge([IDS.pop("purged parent")])
    saved = sql("SELECT parent_name FROM job_dependencies WHERE job_id = %s", IDS["announcement"])
    assert saved == [("payroll.jobs.calculate",)]


def fill_formats():
    from payroll import jobs

    fill_format_1()
    if jobs.HAS_FORMAT_2:
        fill_format_2()
    if jobs.HAS_FORMAT_3:
        fill_format_3()
    if jobs.HAS_FORMAT_4:
        fill_format_4()
    if jobs.HAS_FORMAT_8:
        enqueue(jobs.write_letter, "letter")
    if jobs.HAS_FORMAT_11:
        bonus = jobs.Bonus(jobs.DETAILS["net"], jobs.Currency.EURO)
        enqueue(jobs.award, "bonus", arguments={"bonus": bonus}, delay=jobs.LATER)
    if jobs.HAS_FORMAT_12:
        fill_format_12()
    if jobs.HAS_FORMAT_13:
        fill_format_13()


def fill():
    from payroll import jobs

    breakers = import_private("store.gates.breakers", "store.breakers")
    sql("CREATE TABLE payroll_runs (id bigserial PRIMARY KEY, label text NOT NULL)")
    call_command("migrate", verbosity=0)
    configure()
    fill_formats()
    if jobs.HAS_FORMAT_19:
        fill_format_19()
    work_until(
        "NOT EXISTS (SELECT FROM jobs_active WHERE status IN ('pending', 'running') "
        "AND tenant_id <> 8 "
        "AND coalesce(payload ->> 'label', '') NOT IN ('paused', 'running', 'cancelling'))"
    )
    if jobs.HAS_FORMAT_12:
        purge_parent()
    sql(
        "UPDATE jobs_completed SET completed_at = now() - interval '3 days' WHERE id = %s",
        IDS["old"],
    )
    call_command("pgjobs_maintain", "--once", stdout=sys.stderr)
    # No command leaves a breaker half-open while it holds a job.
    change = {"name": "tax office", "from_states": ["open"], "state": "half_open", "reason": ""}
    if jobs.HAS_FORMAT_2:
        breakers.change_breaker(connection, breakers.BreakerChange(**change, pause=timedelta(0)))
    else:
        breakers.change_breaker(connection, **change, pause=None)
    enqueue(jobs.pay, "pending", queue="aging", priority=5, tenant=7)


if __name__ == "__main__":
    django.setup()
    fill()
    print(json.dumps(IDS))
