"""Operators who are limited to some tenants: no page or action reveals the others."""

from __future__ import annotations

import re
import sys
from datetime import timedelta

import pytest
from django.contrib import admin
from django.contrib.auth.models import Permission, User
from django.core.exceptions import PermissionDenied
from django.test import Client
from django.urls import reverse
from django.utils import translation

from django_pgjobs.admin.common import timeouts
from django_pgjobs.exceptions import PermissionRequired, ScheduleNotFound
from django_pgjobs.models import (
    ActiveJob,
    AuditEntry,
    CompletedJob,
    CronSchedule,
    JobWorker,
    TenantConfig,
)
from django_pgjobs.monitoring.diagnosis import diagnose_row
from django_pgjobs.operations import actions, bulk
from django_pgjobs.operations.access.audit import audit_origin, record
from django_pgjobs.operations.access.system_actors import SystemActor
from django_pgjobs.operations.actions import schedules
from django_pgjobs.operations.actions.rescheduling import reschedule
from django_pgjobs.operations.filters import UnfinishedFilter, UnsuccessfulFilter
from tests import factories
from tests.admin.conftest import url
from tests.admin.rows import ADMINS, jobs_of, worker

pytestmark = pytest.mark.django_db

#: The operator's own tenant.
OWN = 7
OTHER = 8

#: What differs between two requests for the same page: tokens and times.
_VOLATILE = re.compile(
    r'value="\w{64}"|until=[^"&]+|(\d+(\.\d+)?\s(ms|s|min|h)\b\s?)+|\d\d:\d\d(:\d\d)?|[\d-]+T[^"]+'
)


def tenants_of(user):
    """Return the tenants of a user: the setting names this function."""
    return [OWN] if user.username == "limited" else None


@pytest.fixture(autouse=True)
def limited(settings):
    """Return a user who may do everything, for one tenant."""
    path = f"{__name__}.{tenants_of.__name__}"
    settings.PGJOBS = {**getattr(settings, "PGJOBS", {}), "OPERATOR_TENANTS": path}
    user = User.objects.create_user("limited", is_staff=True)
    user.user_permissions.set(Permission.objects.filter(content_type__app_label="django_pgjobs"))
    return user


@pytest.fixture
def client(limited):
    client = Client()
    client.force_login(limited)
    return client


def all_urls(keys):
    """Yield the URL of each of our pages, using ``keys`` for the detail pages."""
    yield reverse("admin:app_list", args=["django_pgjobs"])
    for name, page in ADMINS.items():
        for pattern in page.get_urls():
            if pattern.name is None:
                continue
            takes_key = "object_id" in str(pattern.pattern)
            if not takes_key:
                yield reverse(f"admin:{pattern.name}")
            elif name in keys:
                yield reverse(f"admin:{pattern.name}", args=[admin.utils.quote(keys[name])])


def lines_of(client, path):
    """Return the lines of a page, without what differs from one moment to the next."""
    response = client.get(path, follow=True)
    text = _VOLATILE.sub("…", response.content.decode())
    return [str(response.status_code), *text.splitlines()]


@pytest.mark.slow
def test_no_page_shows_that_there_are_jobs_of_others(client):
    # Without one, the page of a job says so.
    worker(queues=["default", "email"])
    pages = list(all_urls(jobs_of(OWN)))

    def read(path):
        # On a slow machine, the workers would become unresponsive meanwhile.
        JobWorker.objects.update(heartbeat_at=factories.server_now())
        return lines_of(client, path)

    alone = {path: read(path) for path in pages}

    jobs_of(OTHER)
    factories.AuditEntryFactory()
    factories.QueueConfigFactory(queue_name="of-another-tenant")
    worker(queues=["served-for-another-tenant"], worker_id="other")

    for path in pages:
        found = set(read(path)) - set(alone[path])
        assert not found, path


def test_rows_of_others_have_no_page(client):
    own, other = jobs_of(OWN), jobs_of(OTHER)

    for name in own:
        seen = [
            client.get(reverse(f"admin:django_pgjobs_{name}_change", args=[keys[name]]))
            for keys in (own, other)
        ]
        assert [response.status_code for response in seen] in ([200, 302], [200, 404]), name


def test_actions_skip_jobs_of_others(limited):
    jobs_of(OWN), jobs_of(OTHER)
    unfinished = list(ActiveJob.objects.values_list("pk", flat=True))
    finished = list(CompletedJob.objects.values_list("pk", flat=True))
    before = others()

    reschedule(limited, unfinished)
    actions.cancel(limited, unfinished)
    actions.cancel_matching(limited, UnfinishedFilter(all=True))
    actions.cancel_matching(limited, UnfinishedFilter(tenant=OTHER))
    actions.redrive(limited, finished)
    actions.redrive_matching(limited, UnsuccessfulFilter(all=True))

    assert others() == before
    assert actions.count_matching(limited, UnsuccessfulFilter()) == 0
    assert actions.count_matching(limited, UnsuccessfulFilter(tenant=OTHER)) == 0
    assert {tuple(entry.tenants) for entry in AuditEntry.objects.all()} == {(OWN,), (OTHER,)}


def others():
    """Return all jobs of the other tenant."""
    models = (ActiveJob, CompletedJob)
    return [list(m.objects.filter(tenant_id=OTHER).order_by("pk").values()) for m in models]


def test_what_all_tenants_share_is_out_of_reach(limited):
    factories.BreakerFactory()
    other = factories.CronScheduleFactory(tenant_id=OTHER)

    for action in (
        lambda: actions.pause(limited, "email"),
        lambda: actions.open_breaker(limited, "bank"),
        lambda: schedules.put_schedule(limited, "tests.noop", name="a", cron="@daily", tenant=8),
    ):
        with pytest.raises(PermissionRequired, match=r"limited to|tenant 8"):
            action()
    with pytest.raises(ScheduleNotFound):
        schedules.run_schedule(limited, other.pk)


def test_no_form_writes_what_belongs_to_others(client):
    own = jobs_of(OWN)
    add = reverse("admin:django_pgjobs_tenantconfig_add")
    change = reverse("admin:django_pgjobs_cronschedule_change", args=[own["cronschedule"]])
    schedule = CronSchedule.objects.get()

    rejected = client.post(add, {"tenant_id": OTHER, "quota_weight": 1, "priority_boost": 0})
    moved = client.post(
        change,
        {
            "name": schedule.name,
            "cron_expression": "@daily",
            "timezone": "UTC",
            "job_name": "tests.noop",
            "tenant_id": OTHER,
            "payload": "{}",
            "catch_up": "skip",
            "catch_up_limit": 1,
            "overlap": "allow",
            "jitter": "0",
        },
    )

    assert (rejected.status_code, moved.status_code) == (403, 403)
    assert not TenantConfig.objects.filter(tenant_id=OTHER).exists()
    assert CronSchedule.objects.get().tenant_id == OWN


def test_an_action_that_matched_no_tenant_is_not_shown_to_other_tenants(client):
    stranger = SystemActor(name="stranger", tenants=frozenset({OTHER}))
    bulk.ask(stranger, "cancel", UnfinishedFilter(tenant=9), total=0)

    page = client.get(reverse("admin:django_pgjobs_auditentry_changelist"))

    assert "stranger" not in page.content.decode()


def test_the_audit_log_export_has_no_actions_of_other_tenants(client):
    for tenant, reason in ((OWN, "ours"), (OTHER, "theirs")):
        actions.cancel(None, [factories.pending_job(tenant_id=tenant).pk], reason=reason)

    text = client.get("/admin/django_pgjobs/auditentry/", {"csv": 1}).getvalue().decode()

    assert ("ours" in text, "theirs" in text) == (True, False)


def test_the_audit_log_hides_ip_addresses(client):
    log = "/admin/django_pgjobs/auditentry/"
    with audit_origin("10.0.3.7"):
        entry = record(None, "change tenant", tenants=[OWN])

    for page in (log, f"{log}?csv=1", f"{log}{entry.pk}/change/"):
        response = client.get(page)
        assert response.status_code == 200
        assert b"10.0.3.7" not in response.getvalue()
    assert client.get(log, {"q": "10.0.3"}).context["rows"] == []


def test_no_page_names_a_host(client):
    tenant = {"tenant_id": OWN}
    running = factories.running_job(worker="secret-host", **tenant)
    released = factories.waiting_job("retryable", due_in=timedelta(hours=1), claims=1, **tenant)
    factories.JobAttemptFactory(
        job_id=released.pk, outcome="released", worker_id="secret-host", **tenant
    )
    pages = [url("activejob", "change", job.pk) for job in (running, released)]
    pages += [url("jobattempt"), *(url("activejob") + q for q in ("?status=running", "?csv=1"))]
    everybody = Client()
    everybody.force_login(User.objects.create_superuser("all"))

    for page in pages:
        seen = [b"secret-host" in one.get(page).getvalue() for one in (everybody, client)]
        assert seen == [True, False], page


def test_typical_run_times_do_not_reveal_other_tenants(client, admin_client):
    now = factories.server_now()
    job = factories.running_job(tenant_id=OWN)
    ActiveJob.objects.update(locked_at=now - timedelta(hours=9))
    factories.completed_job(
        tenant_id=OTHER, locked_at=now - timedelta(minutes=47), completed_at=now
    )

    for page in (url("activejob", "change", job.pk), url("activejob") + "?status=running"):
        seen = ["47 min" in " ".join(one.get(page).text.split()) for one in (admin_client, client)]
        assert seen == [True, False], page


@pytest.mark.parametrize("held_by", [None, "breaker erp"])
def test_the_page_of_a_job_has_nothing_that_operators_wrote(client, admin_client, held_by):
    job = factories.pending_job(tenant_id=OWN)
    ActiveJob.objects.update(status="blocked" if held_by else "pending", held_by=held_by)
    factories.BreakerFactory(name="erp", state="open", job_names=[job.job_name], reason="Acme.")
    factories.PausedQueueFactory(queue_name=job.queue_name, paused_by="susan")

    pages = [one.get(url("activejob", "change", job.pk)).text for one in (admin_client, client)]

    assert [("Acme" in page, "susan" in page) for page in pages] == [(True, True), (False, False)]
    assert "erp" in pages[1]


def test_a_diagnosis_stops_at_the_jobs_of_others(connection, connect):
    parent = factories.running_job(tenant_id=OTHER)
    job = factories.pending_job(tenant_id=OWN)
    ActiveJob.objects.filter(pk=job.pk).update(status="blocked", held_by=f"job {parent.pk}")
    job.refresh_from_db()

    with connect(autocommit=False) as locker:
        locker.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [job.pk])
        locker_pid = locker.info.backend_pid
        told = [
            " ".join(diagnose_row(job, shows_errors=True, tenants=tenants).reasons)
            for tenants in (None, frozenset({OWN}))
        ]

    for words in (f"{parent.pk} has been running", f"process {locker_pid}"):
        assert [words in text for text in told] == [True, False]
    assert "locked" in told[1]


def test_a_user_who_cannot_see_all_problems_is_not_told_that_there_are_none(client, limited):
    client.force_login(limited)

    page = client.get(reverse("admin:app_list", args=["django_pgjobs"]))

    assert "<title>Overview: " in page.content.decode()


@pytest.mark.parametrize("exists", [True, False])
def test_a_form_does_not_tell_whether_another_tenant_has_settings(client, exists):
    if exists:
        factories.TenantConfigFactory(tenant_id=987)
    values = {"tenant_id": 987, "quota_weight": 10, "priority_boost": 0}

    assert client.post(url("tenantconfig", "add"), values).status_code == 403


def test_the_overview_has_the_late_and_dead_jobs_of_the_own_tenants(client):
    long_ago = factories.server_now() - timedelta(hours=1)
    for tenant, name in ((OWN, "own"), (OTHER, "other")):
        factories.pending_job(tenant_id=tenant, scheduled_at=long_ago)
        factories.dead_job(tenant_id=tenant, job_name=name, fingerprint=name, error_class="E")

    factories.pending_job(tenant_id=OWN, queue_name="fresh")
    factories.pending_job(tenant_id=OTHER, queue_name="fresh", scheduled_at=long_ago)
    factories.QueueConfigFactory(queue_name="lax", target=timedelta(days=1))
    factories.pending_job(
        tenant_id=OWN, queue_name="lax", scheduled_at=long_ago - timedelta(hours=1)
    )

    page = client.get(reverse("admin:app_list", args=["django_pgjobs"]))

    (late, to_jobs), (dead, redrive) = page.context["problems"]
    assert re.search("default.* 1 h", late.text)
    assert re.search(r"1 .*\bown\b.*: E", dead.text)
    assert len(client.get(to_jobs.url).context["rows"]) == 1
    assert client.get(redrive.url).context["seen"].count == 1


def problems_of(client, **headers):
    """Return the problems of a live refresh of the overview."""
    path = reverse("admin:app_list", args=["django_pgjobs"])
    page = client.get(path, headers={"X-Pgjobs-Live": "1", **headers})
    return [problem.text for problem, _fix in page.context["problems"]]


def test_cached_problems_are_those_of_the_same_tenants_and_language(client, monkeypatch):
    factories.dead_job(tenant_id=OWN, job_name="a", error_class="E")
    timeouts._CACHE.clear()
    with translation.override("de"):
        (german,) = problems_of(client)

    (english,) = problems_of(client)
    assert ("dead" in german, "dead" in english) == (False, True)
    monkeypatch.setattr(sys.modules[__name__], "OWN", OTHER)
    assert problems_of(client) == []


def test_late_jobs_are_a_problem_only_for_who_may_see_jobs(client, limited):
    factories.pending_job(tenant_id=OWN, scheduled_at=factories.server_now() - timedelta(hours=1))
    limited.user_permissions.set(Permission.objects.filter(codename="view_cronschedule"))
    timeouts._CACHE.clear()

    assert problems_of(client) == []


def test_no_row_of_another_tenant_is_saved_whatever_the_form(limited, rf):
    request = rf.post("/")
    request.user = limited
    page = admin.site.get_model_admin(TenantConfig)

    with pytest.raises(PermissionDenied):
        page.save_model(request, TenantConfig(tenant_id=OTHER), None, change=False)


@pytest.mark.parametrize("model", ["cronschedule", "quota"])
def test_a_new_row_starts_with_the_users_tenant(client, model):
    form = client.get(url(model, "add")).context["adminform"].form

    assert form["tenant_id"].value() == OWN
