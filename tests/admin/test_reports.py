"""Messages, counts and the audit log say what the database did, and name what they are about."""

from __future__ import annotations

import re
from datetime import timedelta
from html import unescape

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgjobs import job, monitoring, operations
from django_pgjobs.admin.audit.labels import describe_entry
from django_pgjobs.models import ActiveJob, AuditEntry, CronSchedule, JobWorker, Quota
from django_pgjobs.models.internal import MaintenanceLeader
from tests import factories
from tests.admin.conftest import agree, url
from tests.admin.forms import SCHEDULE, errors_of
from tests.admin.navigation import ids
from tests.admin.walking import open_form, result_of

pytestmark = pytest.mark.django_db


def names(ids):
    return {3: "Tea Shop"}


def ago(**units):
    return factories.server_now() - timedelta(**units)


def test_a_confirmation_names_each_chosen_job(operator):
    chosen = [factories.dead_job().pk for _ in range(15)]
    other = factories.dead_job()
    page = url("completedjob", "redrive")

    asked = operator.get(page, {"id": ["", *chosen]})

    assert set(map(int, re.findall(r"<code>#(\d+)</code>", asked.text))) == set(chosen)
    assert f"#{other.pk}<" not in asked.text
    assert "No jobs are selected" in operator.get(page, {"id": ""}).text
    assert "No jobs are selected" not in operator.get(page, {"id": other.pk + 1}).text


def test_the_page_of_a_retry_links_to_its_jobs(operator):
    dead = factories.dead_job()
    asked = operator.get(url("completedjob", "redrive"), {"status": "dead"})

    assert url("completedjob", "change", dead.pk) in agree(operator, asked, pace="trial").text


def test_the_confirmation_of_a_retry_mentions_a_clone(operator):
    dead = factories.dead_job(job_name="tests.noop", payload={})
    page = url("completedjob", "act-redrive", dead.pk)
    assert "cloned" not in operator.get(page).text

    clone = operations.clone(dead.pk)

    assert f"cloned as: #{clone.id}." in operator.get(page).text


def test_a_running_job_is_only_asked_to_stop(operator):
    running, waiting = factories.running_job(), factories.pending_job()

    operations.cancel([running.pk, waiting.pk])

    assert {describe_entry(entry) for entry in AuditEntry.objects.all()} == {
        f"cancelled job #{waiting.pk}",
        f"asked to cancel job #{running.pk}",
    }
    ActiveJob.objects.all().delete()
    for job_id, was_asked in ((running.pk, True), (waiting.pk + 1, False)):
        factories.completed_job(id=job_id, locked_at=ago(hours=1))
        page = operator.get(url("completedjob", "change", job_id)).text
        assert ("although it was asked to stop" in page) is was_asked
    # A job may call this, and a worker's role can't read the audit log.
    with CaptureQueriesContext(connection) as queries:
        monitoring.diagnose(running.pk)
    assert not any("admin_audit_log" in query["sql"] for query in queries)


@pytest.mark.parametrize(
    ("seconds_left", "is_recovered"), [(-5, True), (20, True), (44, False), (3600, True)]
)
def test_a_recovery_reports_its_result_whatever_the_workers_lease(
    operator, seconds_left, is_recovered
):
    MaintenanceLeader.objects.create(name="stand-in", leader_id="m:1", expires_at=ago(hours=-1))
    worker = factories.JobWorkerFactory(heartbeat_at=ago(minutes=2))
    factories.running_job(worker=worker.pk, lease_expires_in=timedelta(seconds=seconds_left))
    page = f"{url('jobworker', 'run')}?id={worker.pk}"

    told = str(result_of(operator, operator.post(page, {"reason": ""})))

    assert (ActiveJob.objects.get().lease_expires <= ago()) is is_recovered
    assert ("1 job will run again" if is_recovered else "Try again") in told


def test_a_killed_worker_is_neither_busy_nor_draining(operator):
    worker = factories.JobWorkerFactory(concurrency=3, running=3)
    form = open_form(operator, f"{url('jobworker', 'drain')}?id={worker.pk}")
    assert "3 / 3" in operator.get(url("jobworker", "change", worker.pk)).text

    JobWorker.objects.update(heartbeat_at=ago(minutes=2))

    assert "is unresponsive" in str(result_of(operator, form.post(operator)))
    assert "3 / 3" not in operator.get(url("jobworker", "change", worker.pk)).text
    assert "pg-bar" not in operator.get(url("jobworker")).text


@pytest.fixture
def deaths():
    """Return jobs with one error, by when they died. One of them has since completed."""
    jobs = {
        "now": factories.dead_job(fingerprint="f", job_name="tests.noop"),
        "today": factories.dead_job(
            fingerprint="f", job_name="tests.noop", completed_at=ago(hours=3)
        ),
        "earlier": factories.dead_job(
            fingerprint="f", job_name="tests.noop", completed_at=ago(days=3)
        ),
    }
    factories.JobAttemptFactory(job_id=factories.completed_job().pk, fingerprint="f")
    return {when: dead.pk for when, dead in jobs.items()}


@pytest.mark.parametrize(("period", "count"), [("hour", 1), ("day", 2), ("month", 3)])
def test_an_errors_count_link_and_button_agree(operator, deaths, period, count):
    (row,) = operator.get(url("jobattempt", "errors"), {"period": period}).context["rows"]

    listed = ids(operator.get(row.jobs))

    assert (
        row.group.dead == len(listed) == operator.get(row.redrive).context["seen"].count == count
    )
    assert row.group.job_id in listed


def test_a_problems_count_link_and_button_agree(operator, deaths):
    factories.dead_job(fingerprint="f", job_name="tests.mail")

    page = operator.get("/admin/django_pgjobs/").text

    links = [unescape(link) for link in re.findall(r'href="([^"]*job=tests.noop[^"]*)"', page)]
    button = next(link for link in links if "/redrive/" in link)
    view = next(link for link in links if "q=fingerprint" in link)
    assert operator.get(button).context["seen"].count == 2
    assert set(ids(operator.get(view))) == {deaths["now"], deaths["today"]}


def test_a_message_has_no_masked_value(admin_client):
    @job(name="tests.login", redact=["pin"])
    def login(user: str, pin: str, password: str, more: dict): ...

    form = open_form(admin_client, f"{url('activejob', 'enqueue')}?job=tests.login")
    values = {"user": "ann", "pin": "p-4711", "password": "hunter2", "more": '{"password": "x-1"}'}

    response = form.post(admin_client, **{f"arg-{name}": text for name, text in values.items()})

    told = str(result_of(admin_client, response))
    assert "ann" in told
    assert not re.search("4711|hunter2|x-1", told)
    for text, count in (("pin=p-4711", 1), ("password=hunter2", 0)):
        assert len(ids(admin_client.get(url("activejob"), {"q": text}))) == count


@pytest.mark.parametrize(
    ("typed", "saved"), [("noop", "tests.noop"), ("billing.jobs.bill", "billing.jobs.bill")]
)
def test_a_schedule_takes_a_short_name_or_that_of_another_codebase(operator, typed, saved):
    assert "<option>tests.noop</option>" in operator.get(url("cronschedule", "add")).text

    operator.post(url("cronschedule", "add"), SCHEDULE | {"job_name": typed})

    assert CronSchedule.objects.get().job_name == saved
    (line,) = operator.get(url("cronschedule")).context["schedules"]
    assert line.due_at is not None


def test_a_schedule_refuses_an_unknown_short_name(operator):
    response = operator.post(url("cronschedule", "add"), SCHEDULE | {"job_name": "nop"})

    assert "Did you mean 'tests.noop'" in errors_of(response)["job_name"][0]


def test_the_same_jobs_get_no_second_quota(operator):
    values = {"tenant_id": 3, "queue_name": "email", "max_backlog": 5}
    operator.post(url("quota", "add"), values)

    assert "already have a quota" in operator.post(url("quota", "add"), values).text
    operator.post(url("quota", "change", Quota.objects.get().pk), values | {"max_backlog": 6})
    operator.post(url("quota", "add"), values | {"below_priority": 0})
    assert sorted(Quota.objects.values_list("max_backlog", flat=True)) == [5, 6]


@pytest.mark.parametrize("model", ["quota", "tenantconfig"])
def test_a_tenant_is_shown_by_name_and_audited_by_id(operator, settings, model):
    settings.PGJOBS = {"TENANT_NAMES": f"{__name__}.names"}

    response = open_form(operator, url(model, "add")).post(operator, tenant_id=3, max_backlog=5)

    assert "Tea Shop (3)" in str(result_of(operator, response))
    assert "Tea Shop (3)" in operator.get(url(model)).text
    assert AuditEntry.objects.get().subject.removeprefix("tenant ") == "3"
