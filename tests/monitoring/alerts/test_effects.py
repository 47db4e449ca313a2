"""An alert says what its problem affects."""

from __future__ import annotations

import pytest

from django_pgjobs.models import JobWorker
from django_pgjobs.monitoring.alerts.incidents import IncidentTracker
from django_pgjobs.monitoring.status.problems import Kind, Problem
from django_pgjobs.schema.mail_names import BULK_EMAIL_JOB, EMAIL_JOB
from tests.factories import pending_job
from tests.monitoring.alerts.watching import INTERVAL, START, alerts_within
from tests.monitoring.backlogs import SECOND, ago, running_for, set_up_site

BLOCKED = Problem("Group ann@example.com waits.", kind=Kind.BLOCKED, private=("ann@example.com",))


@pytest.mark.parametrize(
    ("consequences", "detail"),
    [((BLOCKED,), "As a result: Group … waits. Stop it."), ((), "Stop it.")],
)
def test_an_alert_and_its_escalation_have_the_effects_without_arguments(consequences, detail):
    tracker, alerts = IncidentTracker(), []
    for check, size in enumerate([1] * 5 + [100] * 5):
        hung = Problem("Jobs hang.", "Stop it.", size=size, consequences=consequences)
        now = START + check * INTERVAL
        alerts += tracker.note([hung], (), now=now, interval=INTERVAL, database="default")

    first, escalation = alerts
    assert first.detail == detail
    assert escalation.detail.endswith(detail)


@pytest.mark.parametrize("emails", [0, 2])
def test_the_alert_of_hung_jobs_counts_the_mail_behind_them(connection, emails):
    set_up_site(connection)
    worker = JobWorker.objects.get()
    for _ in range(worker.concurrency):
        running_for(locked_by=worker.pk)
    for name in [EMAIL_JOB] * emails + [BULK_EMAIL_JOB, "shop.export"]:
        pending_job(job_name=name, scheduled_at=ago())
    pending_job(job_name=EMAIL_JOB, scheduled_at=ago(-600 * SECOND))
    pending_job(job_name=EMAIL_JOB, scheduled_at=ago(), queue_name="other")

    (alert,) = [one for one in alerts_within(60, connection) if one.kind == Kind.LONG_RUNNING]

    assert "As a result: Jobs in queue 'default'" in alert.detail
    assert "2 emails" in alert.detail if emails else "email" not in alert.detail
