"""Pages don't promise what a dead worker or a stopped maintenance process can't do."""

from __future__ import annotations

from datetime import datetime, timedelta

import pytest
import time_machine
from django.contrib.admin.utils import quote
from django.utils import timezone
from django.utils.html import strip_tags

from django_pgjobs.admin.common.markup import clock
from django_pgjobs.models import BulkAct
from django_pgjobs.models.internal import MaintenanceLeader
from django_pgjobs.operations import bulk
from django_pgjobs.operations.filters import UnfinishedFilter
from tests import factories
from tests.admin.conftest import messages_of, url
from tests.night import ADMIN

pytestmark = pytest.mark.django_db

MINUTE = timedelta(minutes=1)
DOWN = "The maintenance process is not running."


def lead(*, left=MINUTE):
    expires_at = factories.server_now() + left
    MaintenanceLeader.objects.create(name="stand-in", leader_id="m:1", expires_at=expires_at)


def dead_worker(**fields):
    return factories.JobWorkerFactory(heartbeat_at=factories.server_now() - 5 * MINUTE, **fields)


def outcome_of(response):
    (message,) = response.context["messages"]
    return message.level_tag, str(message)


def recover(client, worker):
    path = f"{url('jobworker', 'run')}?id={worker.pk}"
    return outcome_of(client.post(path, {"reason": ""}, follow=True))


@pytest.mark.parametrize("is_down", [False, True])
def test_the_pages_that_wait_for_maintenance_say_when_it_is_down(viewer, is_down):
    lead(left=-timedelta(seconds=1) if is_down else MINUTE)
    worker = dead_worker()
    factories.pending_job()
    bulk.ask(None, "cancel", UnfinishedFilter(queue="default"), reason="", total=1)

    for path in (
        url("jobworker"),
        url("jobworker", "change", quote(worker.pk)),
        url("auditentry", "change", BulkAct.objects.get().pk),
    ):
        assert (DOWN in viewer.get(path).text) is is_down, path


@pytest.mark.parametrize("has_expired", [False, True])
def test_an_expired_lease_is_not_counted_down(operator, has_expired):
    left = -MINUTE if has_expired else MINUTE
    job = factories.running_job(worker=dead_worker().pk, lease_expires_in=left)

    workers = operator.get(url("jobworker")).text
    headline = operator.get(url("activejob", "change", job.pk)).context["headline"]

    assert ("leases expired" in workers) is has_expired
    assert ("leases expire in" in workers) is not has_expired
    assert (url("jobworker", "run") in workers) is not has_expired
    assert headline.text.startswith("Its lease expired" if has_expired else "Running for")


@pytest.mark.parametrize("left", [-MINUTE, MINUTE / 4])
def test_recovery_is_promised_only_while_maintenance_runs(operator, left):
    worker = dead_worker()
    factories.running_job(worker=worker.pk, lease_expires_in=left)
    path = f"{url('jobworker', 'run')}?id={worker.pk}"

    assert "will take over" not in operator.get(path).text
    level, text = recover(operator, worker)
    assert (level, "pgjobs_maintain" in text) == ("warning", True)
    lead()
    assert "will take over" in operator.get(path).text
    assert recover(operator, worker) == ("success", "1 job will run again shortly.")


def test_recovery_tells_a_responding_worker_from_one_without_jobs(operator):
    alive = factories.JobWorkerFactory()
    factories.running_job(worker=alive.pk)

    assert "keeps its jobs" in recover(operator, alive)[1]
    assert "already recovered" in recover(operator, dead_worker())[1]


def test_a_dead_worker_is_neither_idle_nor_claiming_after_it_is_resumed(operator):
    worker = dead_worker(is_draining=True, idle_since=timezone.now(), idle_queues=["default"])
    data = {"action": "resume_workers", "_selected_action": worker.pk}

    page = operator.get(url("jobworker", "change", quote(worker.pk))).text
    level, text = outcome_of(operator.post(url("jobworker"), data, follow=True))

    assert ("Idle since" in page, "Uptime" in page) == (False, False)
    assert (level, "unresponsive" in text) == ("warning", True)
    worker.delete()
    assert "exited" in outcome_of(operator.post(url("jobworker"), data, follow=True))[1]


def test_a_worker_that_is_shutting_down_is_not_claiming_jobs(viewer):
    worker = factories.JobWorkerFactory(is_stopping=True)

    assert "is shutting down" in viewer.get(url("jobworker", "change", quote(worker.pk))).text


@pytest.mark.parametrize("make", [factories.scheduled_job, factories.failed_job])
def test_an_overdue_job_is_not_about_to_start(viewer, make):
    job = make(due_in=-10 * MINUTE)

    headline = viewer.get(url("activejob", "change", job.pk)).context["headline"]

    assert headline.text == "Due for 10 min."


@pytest.mark.parametrize("is_overdue", [False, True])
def test_an_overdue_probe_or_schedule_is_not_counted_down(viewer, is_overdue):
    time = factories.server_now() + (-10 if is_overdue else 10) * MINUTE
    factories.BreakerFactory(state="open", retry_at=time)
    factories.CronScheduleFactory(next_run_at=time)

    for path in (url("limit"), ADMIN):
        assert ("in 10 min" in strip_tags(viewer.get(path).text)) is not is_overdue, path


@pytest.mark.parametrize(("model", "page"), [("jobbatch", "change"), ("activejob", "act-cancel")])
def test_the_page_of_a_deleted_row_leads_to_its_list(operator, model, page):
    response = operator.get(url(model, page, 404), follow=True)

    assert response.redirect_chain == [(url(model), 302)]
    assert messages_of(response)[0].endswith(" 404 no longer exists.")


@pytest.mark.parametrize(("model", "page"), [("jobworker", "drain"), ("cronschedule", "pause")])
def test_the_confirmation_for_a_deleted_row_leads_to_its_list(operator, model, page):
    for send in (operator.get, operator.post):
        response = send(f"{url(model, page)}?id=404", follow=True)

        assert response.redirect_chain == [(url(model), 302)]
        assert messages_of(response)[0].endswith(" 404 no longer exists.")


@pytest.mark.parametrize("override", [None, 0])
def test_a_limit_that_is_overridden_for_all_jobs_has_a_badge(viewer, override):
    factories.LimitFactory(at_a_time=3, per_period_override=override)

    assert (">overridden<" in viewer.get(url("limit")).text) is (override is not None)


@pytest.mark.parametrize(
    ("days", "text"), [(0, "12:00"), (1, "2 Jun 12:00"), (365, "1 Jun 2031 12:00")]
)
def test_a_date_has_its_time_and_any_other_year(days, text):
    now = timezone.make_aware(datetime.fromisoformat("2030-06-01 12:00"))

    with time_machine.travel(now.timestamp()):
        assert strip_tags(clock(now + timedelta(days=days))) == text
