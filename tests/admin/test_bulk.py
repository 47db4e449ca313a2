"""The page that asks before something is done to many jobs, and the one of its progress."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
import time_machine
from django.contrib import admin
from django.db import connections

from django_pgjobs.administration import bulk, filters, operations
from django_pgjobs.administration.bulk import previews
from django_pgjobs.administration.filters import UnfinishedFilter
from django_pgjobs.models import ActiveJob, AuditEntry, BulkAct, CompletedJob, JobAttempt
from tests import factories

from .conftest import VIEW_ALL, agree, url

pytestmark = pytest.mark.django_db

PAGES = [
    ("completedjob", "redrive", "redrive_job"),
    ("completedjob", "purge", "purge_job"),
    ("activejob", "cancel", "cancel_job"),
    ("activejob", "reschedule", "reschedule_job"),
    ("activejob", "purge", "purge_job"),
]


def answer(client, page, query, **given):
    """Send the form of a page, as a browser does."""
    return agree(client, client.get(page, query), **given)


def test_the_page_says_what_will_happen_and_does_nothing(operator):
    for tenant in (3, 4):
        factories.dead_job(job_name="a", tenant_id=tenant, payload={"order_id": 88412})
    taken = factories.dead_job(job_name="a", tenant_id=3, idempotency_key="k")
    factories.pending_job(job_name="a", tenant_id=3, idempotency_key="k")
    factories.dead_job(job_name="b")

    page = operator.get(url("completedjob", "redrive"), {"status": "dead", "job": "a"})
    text = page.content.decode()

    assert "Redrive 3 jobs?" in text
    assert "They belong to 2 tenants." in text
    assert "1 is left alone: an unfinished job holds its idempotency key." in text
    assert "They may die again of the same error." in text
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


def test_what_was_asked_about_is_done_and_shown(operator):
    dead = [factories.dead_job(job_name="a", tenant_id=3).pk for _ in range(2)]
    asked = operator.get(url("completedjob", "redrive"), {"tenant": 3})
    later = factories.dead_job(job_name="a", tenant_id=3)

    shown = operator.post(
        asked.context["address"], {"reason": "Mended.", "pace": "all"}, follow=True
    )

    assert "2 of 2 jobs were redriven." in shown.content.decode()
    assert "Mended." in shown.content.decode()
    assert sorted(ActiveJob.objects.values_list("pk", flat=True)) == dead
    assert CompletedJob.objects.get() == later
    assert AuditEntry.objects.earliest("pk").actor == operator.user.username


@pytest.mark.parametrize(
    ("status", "acts"),
    [
        ("running", ["cancel"]),
        ("failed", ["cancel", "reschedule", "purge"]),
        ("completed", []),
        ("dead", ["redrive", "purge"]),
    ],
)
def test_a_list_leads_to_the_acts_on_its_jobs_that_the_user_may_do(client_of, status, acts):
    makers = {"running": factories.running_job, "failed": factories.failed_job}
    makers |= {"completed": factories.completed_job, "dead": factories.dead_job}
    job = makers[status](queue_name="email")
    may = {"cancel": "cancel_job", "redrive": "redrive_job"}
    may |= {"reschedule": "reschedule_job", "purge": "purge_job"}

    for missing in (None, *acts):
        client = client_of(*VIEW_ALL, *(may[name] for name in may if name != missing))
        response = client.get(url("activejob"), {"status": status, "queue": "email"})
        offered = response.context["acts"]
        assert [act.address.split("/")[-2] for act in offered] == [
            name for name in acts if name != missing
        ]
        for act in offered:
            for address in (act.address_of_all, f"{act.address}?id=&id={job.pk}"):
                assert client.get(address).context["seen"].count == 1


def test_without_a_ticked_box_nothing_is_meant(operator):
    factories.pending_job()

    page = operator.get(url("activejob", "cancel"), {"id": ""}).content.decode()

    assert "No job matches" in page


def test_chosen_jobs_are_cancelled_and_no_others(operator):
    chosen, running = factories.pending_job(), factories.running_job()
    factories.pending_job()

    ids = {"id": [chosen.pk, running.pk]}
    asked = operator.get(url("activejob", "cancel"), ids).content.decode()
    answer(operator, url("activejob", "cancel"), ids)

    assert "Cancel 2 jobs?" in asked
    assert "1 is running: its worker asks it to stop, but it may finish." in asked
    assert CompletedJob.objects.get().pk == chosen.pk
    assert ActiveJob.objects.get(pk=running.pk).cancel_requested


def test_a_time_is_given_to_all_that_wait(operator):
    factories.failed_job()

    answer(operator, url("activejob", "reschedule"), {}, at="2100-01-01T08:00")

    assert ActiveJob.objects.get().scheduled_at.year == 2100


def test_a_bulk_act_can_be_stopped(operator, viewer):
    factories.pending_jobs(2)
    act = bulk.ask(operator.user, "cancel", UnfinishedFilter(), total=2)
    page = url("auditentry", "change", act.pk)

    refused = viewer.post(page)
    stopped = operator.post(page, follow=True).content.decode()

    assert refused.status_code == 403
    assert f"Stopped by {operator.user.username}." in stopped
    assert "stopped before its end" in operator.get(url("auditentry")).text
    assert ActiveJob.objects.count() == 2


def test_the_log_shows_requests_and_finds_them(operator):
    for _ in range(3):
        factories.dead_job()
    answer(operator, url("completedjob", "redrive"), {}, pace="all")
    factories.AuditEntryFactory(actor="deploy", subject="email", reason="Migration")

    everything = operator.get(url("auditentry")).context["rows"]
    found = [
        len(operator.get(url("auditentry"), query).context["rows"])
        for query in ({"who": "deploy"}, {"what": "redrive jobs"}, {"q": "migr"}, {"q": "none"})
    ]

    assert [entry.act for entry, _act in everything] == ["pause queue", "redrive jobs"]
    assert found == [1, 1, 1, 0]


@pytest.mark.parametrize(("model", "page", "permission"), PAGES)
def test_the_act_needs_its_permission_and_the_right_to_look(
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
def test_a_filter_that_makes_no_sense_changes_nothing(operator, wanted):
    factories.dead_job()

    for response in (
        operator.get(url("completedjob", "redrive"), wanted),
        operator.post(url("completedjob", "redrive", **{}), wanted),
    ):
        assert response.status_code == 200
    assert (
        "That filter is invalid."
        in operator.get(url("completedjob", "redrive"), wanted).content.decode()
    )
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


@pytest.mark.parametrize(("release", "is_said"), [("1.4", True), ("1.5", False)])
def test_a_redrive_without_a_new_release_is_objected_to(operator, settings, release, is_said):
    settings.PGJOBS = {"RELEASE": release}
    factories.dead_job()
    JobAttempt.objects.update(release="1.4")

    page = operator.get(url("completedjob", "redrive")).content.decode()

    assert ("no release since they died" in page) is is_said


def test_jobs_that_were_cancelled_are_not_said_to_die_again(operator):
    factories.CompletedJobFactory(status="cancelled")

    page = operator.get(url("completedjob", "redrive"), {"status": "cancelled"})

    assert "Redrive 1 job?" in page.text
    assert "die again" not in page.text


@pytest.mark.parametrize("name", ["q", "jobs", "fingerprint"])
def test_a_condition_that_is_not_understood_does_not_widen_the_act(operator, name):
    factories.pending_job()

    page = operator.post(f"{url('activejob', 'cancel')}?{name}=x", {"reason": "Test."})

    assert page.context["problem"] == f"It cannot select by {name}."
    assert ActiveJob.objects.count() == 1


def test_the_page_says_what_selects_the_jobs(operator):
    factories.pending_job(tenant_id=3)

    assert "tenant:3" in operator.get(url("activejob", "cancel"), {"tenant": 3}).content.decode()
    assert "No filter narrows" in operator.get(url("activejob", "cancel")).content.decode()


def test_a_search_that_contradicts_a_field_offers_no_act(operator):
    factories.dead_job(tenant_id=2)
    query = {"status": "dead", "q": "tenant:2"}

    assert operator.get(url("activejob"), query | {"tenant": 2}).context["acts"]
    assert not operator.get(url("activejob"), query | {"tenant": 1}).context["acts"]


def test_it_asks_again_when_more_jobs_match_than_it_has_said(admin_client):
    factories.pending_job()
    dead = [factories.dead_job().pk for _ in range(4)]
    asked = admin_client.get(url("activejob", "purge"), {"status": "pending"})
    operations.redrive(None, dead[:2])

    again = agree(admin_client, asked)

    assert "Nothing was done" in again.text
    assert "Delete 3 jobs?" in again.text
    assert 'name="however_many"' in again.text
    assert ActiveJob.objects.count() == 3

    operations.redrive(None, dead[2:])
    agree(admin_client, again, however_many="on")

    assert not ActiveJob.objects.exists()


def test_it_goes_on_when_fewer_jobs_match_than_it_has_said(admin_client):
    first, _second = factories.pending_jobs(2)
    asked = admin_client.get(url("activejob", "purge"), {"status": "pending"})
    operations.cancel(None, [first.pk])

    agree(admin_client, asked)

    assert (ActiveJob.objects.count(), CompletedJob.objects.count()) == (0, 1)


def test_a_count_that_was_cut_short_is_no_promise(admin_client, monkeypatch):
    factories.pending_jobs(3)
    with monkeypatch.context() as short:
        short.setattr(previews, "COUNT_AT_MOST", 2)
        asked = admin_client.get(url("activejob", "purge"), {"status": "pending"})

    agree(admin_client, asked)

    assert not ActiveJob.objects.exists()


def test_it_asks_again_when_it_can_no_longer_count_to_the_end(admin_client, monkeypatch):
    factories.pending_jobs(2)
    dead = factories.dead_job()
    asked = admin_client.get(url("activejob", "purge"), {"status": "pending"})
    operations.redrive(None, [dead.pk])
    monkeypatch.setattr(previews, "COUNT_AT_MOST", 2)

    assert "Nothing was done" in agree(admin_client, asked).text
    assert ActiveJob.objects.count() == 3


def test_an_empty_time_does_not_take_in_later_jobs(admin_client):
    factories.pending_job()
    asked = admin_client.get(url("activejob", "purge"), {"until": ""})
    later = factories.pending_job()

    agree(admin_client, asked)

    assert ActiveJob.objects.get() == later


@pytest.mark.parametrize("name", ["job", "queue", "status", "tenant", "since"])
def test_a_blank_condition_selects_nothing(admin_client, name):
    factories.pending_job()

    admin_client.post(url("activejob", "purge") + f"?{name}=%20", {"reason": "Test."})

    assert ActiveJob.objects.exists()


def test_an_act_can_be_confirmed_in_the_hour_that_comes_twice(admin_client, settings):
    settings.TIME_ZONE = "Europe/Vienna"
    factories.pending_job(created_at=datetime(2025, 1, 1, tzinfo=UTC))
    with time_machine.travel(datetime(2025, 10, 26, 0, 30, tzinfo=UTC).timestamp()):
        asked = admin_client.get(url("activejob", "cancel"))

    agree(admin_client, asked)

    assert CompletedJob.objects.get().status == "cancelled"


def test_an_id_does_not_reach_into_a_table_that_the_user_may_not_see(client_of):
    ids = [factories.completed_job().pk, factories.pending_job().pk]

    answer(client_of("view_activejob", "purge_job"), url("activejob", "purge"), {"id": ids})

    assert (ActiveJob.objects.count(), CompletedJob.objects.count()) == (0, 1)


def test_no_act_reaches_jobs_that_the_project_hides(admin_client, monkeypatch):
    shown, hidden = factories.dead_job(), factories.dead_job(queue_name="payroll")
    page = admin.site.get_model_admin(CompletedJob)
    usual = page.get_queryset
    monkeypatch.setattr(page, "get_queryset", lambda one: usual(one).exclude(queue_name="payroll"))

    refused = admin_client.post(url("completedjob", "purge"), {"reason": "Test."})
    answer(admin_client, url("completedjob", "purge"), {"id": [shown.pk, hidden.pk]})

    assert "Tick the jobs in the list." in refused.text
    assert CompletedJob.objects.get() == hidden


@pytest.mark.parametrize(
    ("running", "objects"),
    [
        ({"release": "v2"}, True),
        ({"release": "v4"}, False),
        ({"release": "v2", "is_draining": True}, False),
        ({"release": "v2", "heartbeat_at": datetime(2025, 1, 1, tzinfo=UTC)}, False),
    ],
)
def test_a_worker_on_the_release_in_which_they_died_is_an_objection(
    operator, settings, running, objects
):
    settings.PGJOBS = {"RELEASE": "v4"}
    factories.dead_job()
    assert JobAttempt.objects.update(release="v2")
    factories.JobWorkerFactory(**running)

    page = operator.get(url("completedjob", "redrive")).text

    assert ("A worker still runs the release in which they died: v2." in page) == objects


def test_a_redrive_whose_jobs_fail_again_does_not_read_like_a_success(operator):
    job = factories.dead_job()
    answer(operator, url("completedjob", "redrive"), {}, pace="all")
    ActiveJob.objects.filter(pk=job.pk).update(status="failed", attempt=1)

    page = operator.get(url("auditentry", "change", BulkAct.objects.get().pk)).text

    assert "1 has failed again." in page
    assert '<li class="pg-failed">' in page
