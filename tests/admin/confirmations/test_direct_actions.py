"""Requests that scripts and a project's own forms send to the admin, without a confirmation."""

from __future__ import annotations

import pytest
from django import forms
from django.contrib import admin
from django.contrib.messages import get_messages

from django_pgjobs.admin.common.base import SINGLE_VALUE_PARAMETERS
from django_pgjobs.admin.lazy import views
from django_pgjobs.models import ActiveJob, AuditEntry, Breaker, CompletedJob, QueueConfig
from tests import factories
from tests.admin.conftest import VIEW_ALL, url

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

#: Model, action and permission; a factory for a row, and a query that finds the result.
ACTIONS = [
    ("activejob", "cancel_jobs", "cancel_job", factories.pending_job, CompletedJob.objects.all()),
    ("completedjob", "redrive_jobs", "redrive_job", factories.dead_job, ActiveJob.objects.all()),
    (
        "queueconfig",
        "pause_queues",
        "pause_queue",
        lambda: QueueConfig.objects.create(pk="email"),
        QueueConfig.objects.filter(paused=True),
    ),
    (
        "queueconfig",
        "resume_queues",
        "pause_queue",
        factories.PausedQueueFactory,
        QueueConfig.objects.filter(paused=False),
    ),
    (
        "breaker",
        "open_breakers",
        "manage_breaker",
        factories.BreakerFactory,
        Breaker.objects.filter(state="open"),
    ),
    (
        "breaker",
        "close_breakers",
        "manage_breaker",
        lambda: factories.BreakerFactory(state="open"),
        Breaker.objects.filter(state="closed"),
    ),
]
each_action = pytest.mark.parametrize("case", ACTIONS, ids=lambda case: case[1])


def post_action(client, model, action, *keys):
    return client.post(url(model), {"action": action, "_selected_action": keys, "index": 0})


@each_action
def test_an_action_changes_the_selected_rows(client_of, case):
    model, action, permission, make, changed = case
    client, row = client_of(f"view_{model}", permission), make()

    response = post_action(client, model, action, row.pk)

    assert (response.status_code, response["Location"]) == (302, url(model))
    assert changed.get().pk == row.pk
    assert AuditEntry.objects.get().actor == client.user.username


@each_action
def test_an_action_needs_its_permission_and_that_of_the_list(client_of, case):
    model, action, permission, make, changed = case
    row = make()

    for client in (client_of(*VIEW_ALL), client_of(permission)):
        assert post_action(client, model, action, row.pk).status_code == 403
    assert not changed.exists()


@each_action
@pytest.mark.parametrize("keys", [[], ["\x00"], ["9" * 30]], ids=["none", "nul", "large"])
def test_an_invalid_selection_changes_nothing(operator, case, keys):
    model, action, _permission, make, changed = case
    make()

    assert post_action(operator, model, action, *keys).status_code == 302
    assert not changed.exists()


def test_jobs_that_the_project_hides_are_not_reached(operator, monkeypatch):
    shown, hidden = factories.pending_job(queue_name="email"), factories.pending_job()
    page = admin.site.get_model_admin(ActiveJob)
    monkeypatch.setattr(page, "get_queryset", lambda _: ActiveJob.objects.filter(pk=shown.pk))

    post_action(operator, "activejob", "cancel_jobs", shown.pk, hidden.pk)
    operator.post(url("activejob", "cancel"), {"queue": "default"})

    assert ActiveJob.objects.get() == hidden


def test_a_filter_in_the_body_cancels_the_matching_jobs(operator):
    factories.pending_job(queue_name="email")
    other = factories.pending_job()
    fields = {"job": "", "queue": "email", "tenant": "", "status": "", "since": "", "until": ""}

    response = operator.post(url("activejob", "cancel"), fields | {"csrfmiddlewaretoken": "a"})

    assert ActiveJob.objects.get() == other
    assert operator.get(response["Location"]).context["seen"].count == 0


def test_a_filter_in_the_body_redrives_the_matching_jobs(operator):
    wanted, _other = factories.dead_job(tenant_id=7), factories.dead_job()

    operator.post(url("completedjob", "redrive"), {"status": "dead", "tenant": 7})

    assert ActiveJob.objects.get().pk == wanted.pk


@pytest.mark.parametrize(
    ("query", "fields"),
    [
        ("", {}),
        ("", {"job": "", "queu": "email"}),
        ("", {"tenant": "seven"}),
        ("", {"job": "", "id": 1}),
        ("?queue=email", {"job": ""}),
        ("?job=other", {"job": ""}),
        ("?job=other", {"queue": "default"}),
    ],
)
def test_an_ambiguous_filter_cancels_nothing(operator, query, fields):
    factories.pending_job()

    operator.post(url("activejob", "cancel") + query, fields)

    assert not CompletedJob.objects.exists()


@pytest.mark.parametrize("tenants", [["7", ""], ["8", "7"]])
def test_a_filter_with_two_values_for_a_field_cancels_nothing(operator, tenants):
    factories.pending_job(tenant_id=7)

    response = operator.post(url("activejob", "cancel"), {"tenant": tenants})

    assert (response.status_code, b"tenant" in response.content) == (400, True)
    assert not CompletedJob.objects.exists()


def test_a_field_may_repeat_its_value(operator):
    factories.pending_job(tenant_id=7)

    operator.post(url("activejob", "cancel"), {"tenant": [7, 7]})

    assert CompletedJob.objects.exists()


@pytest.mark.parametrize(
    ("page", "name"),
    [
        (("activejob",), "queue"),
        (("activejob",), "action"),
        (("activejob", "purge"), "tenant"),
        (("activejob", "enqueue"), "arg-order_id"),
        (("jobattempt", "errors"), "fingerprint"),
        (("jobworker", "drain"), "id"),
        (("queueconfig", "add"), "queue_name"),
        (("quota", "add"), "max_backlog"),
    ],
)
def test_every_page_rejects_two_values_for_a_field(admin_client, page, name):
    for send in (admin_client.get, admin_client.post):
        assert send(url(*page), {name: [1, 2]}).status_code == 400


def test_a_pasted_url_with_two_values_for_a_field_is_rejected(operator):
    page = operator.get(url("activejob"), {"q": url("activejob") + "?tenant=7&tenant=8"})

    assert page.context["form"].has_error("q")


def test_a_projects_own_field_may_have_two_values(admin_client):
    assert admin_client.get(url("activejob"), {"branch": [1, 2]}).status_code == 200


@pytest.mark.parametrize("name", ["concurrency", "per_period"])
def test_only_the_pages_of_limits_refuse_a_repeated_override(admin_client, name):
    refusal = admin_client.post(url("limit", "override"), {name: [1, 2]})

    assert refusal.content.decode() == f"Send only one value for {name}."
    assert admin_client.get(url("activejob"), {name: [1, 2]}).status_code == 200


def test_the_fields_of_every_form_are_checked_for_repeats():
    assert views.bulk  # This imports every page.
    pending, names = [forms.BaseForm], set()
    while pending:
        form = pending.pop()
        pending += form.__subclasses__()
        if form.__module__.startswith("django_pgjobs.admin."):
            model = getattr(getattr(form, "_meta", None), "model", None)
            columns = {field.name for field in model._meta.fields} if model else set()
            names |= getattr(form, "base_fields", {}).keys() - columns

    assert names
    assert names - SINGLE_VALUE_PARAMETERS == set()


@pytest.mark.parametrize(("page", "field"), [("purge", "tenant"), ("cancel", "id")])
def test_a_confirmation_does_not_ignore_a_filter_in_its_body(admin_client, page, field):
    job = factories.pending_job()

    response = admin_client.post(url("activejob", page), {field: job.pk + 1, "reason": "Test"})

    assert (response.status_code, ActiveJob.objects.count()) == (400, 1)


@pytest.mark.parametrize("fields", [{"queue": "default,email"}, {"job": "tests.noop, other"}])
def test_a_list_of_names_in_a_filter_is_rejected(operator, fields):
    response = operator.post(url("activejob", "cancel"), fields)

    assert next(iter(fields)) in response.context["problem"]


@pytest.mark.parametrize(
    "fields", [{"since": "2 hours ago"}, {"since": "27.12.2020 03:00"}, {"status": "Retrying"}]
)
def test_a_filter_reads_the_usual_formats_and_reports_its_result(operator, fields):
    factories.pending_job(status="failed")

    response = operator.post(url("activejob", "cancel"), fields)

    assert CompletedJob.objects.exists()
    assert "1 job" in str(*get_messages(response.wsgi_request))


def test_the_list_accepts_the_label_of_a_state(operator):
    page = operator.get(url("activejob"), {"status": "retrying"})

    assert page.context["form"].state == "failed"


def test_the_id_in_a_button_is_not_localized(admin_client, settings):
    settings.USE_THOUSAND_SEPARATOR = True
    factories.CronScheduleFactory(id=1301, tenant_id=1301)

    page = admin_client.get(url("cronschedule")).content.decode()

    assert 'type="hidden" name="_selected_action" value="1301"' in page
    assert "1,301" not in page


def test_the_add_page_of_queues_pauses_a_queue(client_of):
    client, page = client_of("pause_queue"), url("queueconfig", "add")

    assert client.get(page).status_code == 200
    assert client.post(page, {"queue_name": "no name"}).status_code == 200
    assert client.post(page, {"queue_name": "email"}).status_code == 302
    assert client_of(*VIEW_ALL).post(page, {"queue_name": "other"}).status_code == 403
    assert list(QueueConfig.objects.values_list("pk", "paused")) == [("email", True)]
