"""The confirmation and progress pages of bulk actions."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from urllib.parse import urlencode

import pytest
import time_machine
from django.contrib import admin
from django.db import connections
from django.utils.html import escape

from django_pgjobs.models import ActiveJob, AuditEntry, BulkAct, CompletedJob, JobAttempt
from django_pgjobs.operations import actions as operations
from django_pgjobs.operations import bulk, filters
from django_pgjobs.operations.bulk import previews
from django_pgjobs.operations.filters import UnfinishedFilter
from tests import factories
from tests.admin.conftest import VIEW_ALL, agree, url

pytestmark = pytest.mark.django_db

PAGES = [
    ("completedjob", "redrive", "redrive_job"),
    ("completedjob", "purge", "purge_job"),
    ("activejob", "cancel", "cancel_job"),
    ("activejob", "reschedule", "reschedule_job"),
    ("activejob", "purge", "purge_job"),
]


def confirm(client, page, query, **given):
    """Open a confirmation page and submit its form, as a browser would."""
    return agree(client, client.get(page, query), **given)


def test_the_page_says_what_will_happen_and_does_nothing(operator):
    for tenant in (3, 4):
        factories.dead_job(job_name="a", tenant_id=tenant, payload={"order_id": 88412})
    taken = factories.dead_job(job_name="a", tenant_id=3, idempotency_key="k")
    factories.pending_job(job_name="a", tenant_id=3, idempotency_key="k")
    factories.dead_job(job_name="b")

    page = operator.get(url("completedjob", "redrive"), {"status": "dead", "job": "a"})
    text = page.content.decode()

    assert "Retry 2 jobs?" in text
    assert "2 tenants" in text
    assert re.search(r"\b1 job [^.]*idempotency key", text)
    assert page.context["warning"][0] in text
    assert "order_id=88412" in text
    assert str(taken.pk) in text
    assert CompletedJob.objects.count() == 4
    assert not BulkAct.objects.exists()


def test_the_page_names_encrypted_arguments_only(operator):
    payload = {"order_id": 88412, "iban": {"$encrypted": ["5f1c09ab", "gAAAA"]}}
    factories.dead_job(payload=payload)
    factories.dead_job(payload=["forged"])

    page = operator.get(url("completedjob", "redrive")).content.decode()

    assert "iban=… order_id=88412" in page
    assert "gAAAA" not in page


def test_only_the_confirmed_jobs_are_redriven_and_progress_is_shown(operator):
    dead = [factories.dead_job(job_name="a", tenant_id=3).pk for _ in range(2)]
    asked = operator.get(url("completedjob", "redrive"), {"tenant": 3})
    later = factories.dead_job(job_name="a", tenant_id=3)

    shown = operator.post(
        asked.context["address"], {"reason": "Fixed.", "pace": "all"}, follow=True
    )

    assert "2 of 2 jobs" in shown.content.decode()
    assert "Fixed." in shown.content.decode()
    assert sorted(ActiveJob.objects.values_list("pk", flat=True)) == dead
    assert CompletedJob.objects.get() == later
    assert AuditEntry.objects.earliest("pk").actor == operator.user.username


@pytest.mark.parametrize(
    ("status", "actions"),
    [
        ("running", ["cancel"]),
        ("failed", ["reschedule", "cancel", "purge"]),
        ("completed", []),
        ("dead", ["redrive", "purge"]),
    ],
)
def test_a_list_offers_the_bulk_actions_that_the_user_may_take(client_of, status, actions):
    makers = {"running": factories.running_job, "failed": factories.failed_job}
    makers |= {"completed": factories.completed_job, "dead": factories.dead_job}
    job = makers[status](queue_name="email")
    may = {"cancel": "cancel_job", "redrive": "redrive_job"}
    may |= {"reschedule": "reschedule_job", "purge": "purge_job"}

    for missing in (None, *actions):
        client = client_of(*VIEW_ALL, *(may[name] for name in may if name != missing))
        response = client.get(url("activejob"), {"status": status, "queue": "email"})
        offered = response.context["acts"]
        assert [one.address.split("/")[-2] for one in offered] == [
            name for name in actions if name != missing
        ]
        for one in offered:
            for address in (one.address_of_all, f"{one.address}?id=&id={job.pk}"):
                assert client.get(address).context["seen"].count == 1


def test_an_empty_selection_matches_no_jobs(operator):
    factories.pending_job()

    page = operator.get(url("activejob", "cancel"), {"id": ""})

    assert page.context["seen"].count == 0
    assert 'name="reason"' not in page.text


def test_only_the_selected_jobs_are_cancelled(operator):
    chosen, running = factories.pending_job(), factories.running_job()
    factories.pending_job()

    ids = {"id": [chosen.pk, running.pk]}
    asked = operator.get(url("activejob", "cancel"), ids).content.decode()
    confirm(operator, url("activejob", "cancel"), ids)

    assert "Cancel 2 jobs?" in asked
    assert "1 job is running" in asked
    assert CompletedJob.objects.get().pk == chosen.pk
    assert ActiveJob.objects.get(pk=running.pk).cancel_requested


def test_waiting_jobs_are_rescheduled(operator):
    factories.failed_job()

    confirm(operator, url("activejob", "reschedule"), {}, at="2100-01-01T08:00")

    assert ActiveJob.objects.get().scheduled_at.year == 2100


def test_a_bulk_action_can_be_stopped(operator, viewer):
    factories.pending_jobs(2)
    act = bulk.ask(operator.user, "cancel", UnfinishedFilter(), total=2)
    page = url("auditentry", "change", act.pk)

    rejected = viewer.post(page)
    stopped = operator.post(page, follow=True).content.decode()

    assert rejected.status_code == 403
    assert f"Stopped by {operator.user.username}." in stopped
    assert "stopped early" in operator.get(url("auditentry")).text
    assert ActiveJob.objects.count() == 2


@pytest.mark.slow
def test_the_log_lists_a_bulk_action_once_and_can_be_filtered(operator):
    for _ in range(3):
        factories.dead_job()
    confirm(operator, url("completedjob", "redrive"), {}, pace="all")
    factories.AuditEntryFactory(actor="deploy", subject="email", reason="Migration")

    everything = operator.get(url("auditentry")).context["rows"]
    found = [
        len(operator.get(url("auditentry"), query).context["rows"])
        for query in ({"who": "deploy"}, {"what": "redrive jobs"}, {"q": "migr"}, {"q": "none"})
    ]

    assert [entry.act for entry, _act in everything] == ["pause queue", "redrive jobs"]
    assert found == [1, 1, 1, 0]


@pytest.mark.parametrize(("model", "page", "permission"), PAGES)
def test_a_bulk_action_needs_its_own_and_the_view_permission(
    client_of, viewer, model, page, permission
):
    factories.pending_job()
    factories.dead_job()

    for client in (viewer, client_of(permission)):
        for response in (client.get(url(model, page)), client.post(url(model, page), {})):
            assert response.status_code == 403
    assert client_of(*VIEW_ALL, permission).get(url(model, page)).status_code == 200
    assert (ActiveJob.objects.count(), CompletedJob.objects.count()) == (1, 1)


@pytest.mark.parametrize(
    "wanted",
    [
        {"status": "completed"},
        {"tenant": "many"},
        {"tenant": "9" * 30},
        {"job": "a\x00"},
        {"since": "soon"},
        {"id": "x"},
        {"id": "9" * 30},
        {"id": "0"},
    ],
    ids=str,
)
def test_an_invalid_filter_changes_nothing(operator, wanted):
    factories.dead_job()

    for response in (
        operator.get(url("completedjob", "redrive"), wanted),
        operator.post(url("completedjob", "redrive", **{}), wanted),
    ):
        assert response.status_code == 200
    page = operator.get(url("completedjob", "redrive"), wanted)
    assert escape(page.context["problem"]) in page.text
    assert CompletedJob.objects.count() == 1


def test_jobs_behind_many_others_are_found_however_long_it_takes(operator, monkeypatch):
    monkeypatch.setattr(filters, "EXAMINED_AT_MOST", 2)
    monkeypatch.setattr(previews, "_SECONDS", 0)
    factories.pending_jobs(4)
    factories.pending_job(queue_name="email")
    monkeypatch.setattr(previews, "_AT_ONCE", "10ms")

    def slow_count(execute, sql, params, many, context):
        is_count = "count_unfinished_jobs" in sql
        return execute("SELECT pg_sleep(60)" if is_count else sql, params, many, context)

    with connections["default"].execute_wrapper(slow_count):
        response = operator.get(url("activejob", "cancel"), {"queue": "email"})

    assert response.context["seen"].count == 1


@pytest.mark.parametrize(("release", "warns"), [("1.4", True), ("1.5", False)])
def test_a_redrive_without_a_new_release_gets_a_warning(operator, settings, release, warns):
    settings.PGJOBS = {"RELEASE": release}
    factories.dead_job()
    JobAttempt.objects.update(release="1.4")

    warning = operator.get(url("completedjob", "redrive")).context["warning"]

    assert "1.4" in warning[0] if warns else warning is None


def test_redriving_cancelled_jobs_gets_no_warning(operator):
    factories.CompletedJobFactory(status="cancelled")

    page = operator.get(url("completedjob", "redrive"), {"status": "cancelled"})

    assert "Retry 1 job?" in page.text
    assert page.context["warning"] is None


@pytest.mark.parametrize("name", ["q", "jobs", "fingerprint"])
def test_an_unknown_parameter_does_not_widen_the_action(operator, name):
    factories.pending_job()

    page = operator.post(f"{url('activejob', 'cancel')}?{name}=x", {"reason": "Test."})

    assert page.context["problem"].endswith(f" {name}.")
    assert ActiveJob.objects.count() == 1


def test_the_page_shows_the_filter(operator):
    factories.pending_job(tenant_id=3)

    assert "tenant:3" in operator.get(url("activejob", "cancel"), {"tenant": 3}).content.decode()
    assert "No filter" in operator.get(url("activejob", "cancel")).content.decode()


def test_a_search_that_contradicts_a_filter_offers_no_action(operator):
    factories.dead_job(tenant_id=2)
    query = {"status": "dead", "q": "tenant:2"}

    assert operator.get(url("activejob"), query | {"tenant": 2}).context["acts"]
    assert not operator.get(url("activejob"), query | {"tenant": 1}).context["acts"]


def test_it_asks_again_when_more_jobs_match_than_were_confirmed(admin_client):
    factories.pending_job()
    dead = [factories.dead_job().pk for _ in range(4)]
    asked = admin_client.get(url("activejob", "purge"), {"status": "pending"})
    operations.redrive(None, dead[:2])

    again = agree(admin_client, asked)

    assert again.context["has_grown"]
    assert "Delete 3 jobs?" in again.text
    assert 'name="however_many"' in again.text
    assert ActiveJob.objects.count() == 3

    operations.redrive(None, dead[2:])
    agree(admin_client, again, however_many="on")

    assert not ActiveJob.objects.exists()


def test_it_proceeds_when_fewer_jobs_match_than_were_confirmed(admin_client):
    first, _second = factories.pending_jobs(2)
    asked = admin_client.get(url("activejob", "purge"), {"status": "pending"})
    operations.cancel(None, [first.pk])

    agree(admin_client, asked)

    assert (ActiveJob.objects.count(), CompletedJob.objects.count()) == (0, 1)


def test_a_truncated_count_sets_no_upper_bound(admin_client, monkeypatch):
    factories.pending_jobs(3)
    with monkeypatch.context() as short:
        short.setattr(previews, "COUNT_AT_MOST", 2)
        asked = admin_client.get(url("activejob", "purge"), {"status": "pending"})

    agree(admin_client, asked)

    assert not ActiveJob.objects.exists()


def test_it_asks_again_when_the_recount_is_truncated(admin_client, monkeypatch):
    factories.pending_jobs(2)
    dead = factories.dead_job()
    asked = admin_client.get(url("activejob", "purge"), {"status": "pending"})
    operations.redrive(None, [dead.pk])
    monkeypatch.setattr(previews, "COUNT_AT_MOST", 2)

    assert agree(admin_client, asked).context["has_grown"]
    assert ActiveJob.objects.count() == 3


def test_an_empty_until_does_not_include_later_jobs(admin_client):
    factories.pending_job()
    asked = admin_client.get(url("activejob", "purge"), {"until": ""})
    later = factories.pending_job()

    agree(admin_client, asked)

    assert ActiveJob.objects.get() == later


@pytest.mark.parametrize("name", ["job", "queue", "status", "tenant", "since"])
def test_a_blank_condition_selects_nothing(admin_client, name):
    job = factories.pending_job()
    # With another condition, because a filter without any is refused anyway.
    other = {"queue": job.queue_name} if name == "job" else {"job": job.job_name}
    purge = url("activejob", "purge") + f"?{urlencode(other)}"

    admin_client.post(f"{purge}&{name}=%20", {"reason": "Test."})
    assert ActiveJob.objects.exists()

    admin_client.post(purge, {"reason": "Test."})
    assert not ActiveJob.objects.exists()


def test_a_blank_tenant_does_not_widen_another_condition(admin_client):
    factories.pending_job(tenant_id=7)

    admin_client.post(url("activejob", "purge") + "?queue=default&tenant=%20", {"reason": "Test."})

    assert ActiveJob.objects.exists()


def test_an_action_can_be_confirmed_in_the_repeated_dst_hour(admin_client, settings):
    settings.TIME_ZONE = "Europe/Vienna"
    factories.pending_job(created_at=datetime(2025, 1, 1, tzinfo=UTC))
    with time_machine.travel(datetime(2025, 10, 26, 0, 30, tzinfo=UTC).timestamp()):
        asked = admin_client.get(url("activejob", "cancel"))

    agree(admin_client, asked)

    assert CompletedJob.objects.get().status == "cancelled"


def test_an_id_does_not_reach_into_a_table_that_the_user_may_not_see(client_of):
    ids = [factories.completed_job().pk, factories.pending_job().pk]

    confirm(client_of("view_activejob", "purge_job"), url("activejob", "purge"), {"id": ids})

    assert (ActiveJob.objects.count(), CompletedJob.objects.count()) == (0, 1)


def test_no_action_reaches_jobs_that_the_project_hides(admin_client, monkeypatch):
    shown, hidden = factories.dead_job(), factories.dead_job(queue_name="payroll")
    page = admin.site.get_model_admin(CompletedJob)
    usual = page.get_queryset
    monkeypatch.setattr(page, "get_queryset", lambda one: usual(one).exclude(queue_name="payroll"))

    rejected = admin_client.post(url("completedjob", "purge") + "?all=1", {"reason": "Test."})
    confirm(admin_client, url("completedjob", "purge"), {"id": [shown.pk, hidden.pk]})

    assert "hidden" in rejected.context["problem"]
    assert CompletedJob.objects.get() == hidden


@pytest.mark.parametrize(
    ("running", "warns"),
    [
        ({"release": "v2"}, True),
        ({"release": "v4"}, False),
        ({"release": "v2", "is_draining": True}, False),
        ({"release": "v2", "heartbeat_at": datetime(2025, 1, 1, tzinfo=UTC)}, False),
    ],
)
def test_a_worker_still_on_the_failing_release_gets_a_warning(operator, settings, running, warns):
    settings.PGJOBS = {"RELEASE": "v4"}
    factories.dead_job()
    assert JobAttempt.objects.update(release="v2")
    factories.JobWorkerFactory(**running)

    warning = operator.get(url("completedjob", "redrive")).context["warning"]

    assert "worker" in warning[0] and "v2" in warning[0] if warns else warning is None


def test_a_redrive_whose_jobs_fail_again_does_not_read_like_a_success(operator):
    job = factories.dead_job()
    confirm(operator, url("completedjob", "redrive"), {}, pace="all")
    ActiveJob.objects.filter(pk=job.pk).update(status="failed", attempt=1)

    page = operator.get(url("auditentry", "change", BulkAct.objects.get().pk)).text

    assert "1 job failed" in page
    assert '<li class="pg-failed">' in page
