"""Requests that scripts and a project's own forms send to the admin, without a confirmation."""

from __future__ import annotations

import pytest
from django.contrib import admin

from django_pgjobs.models import ActiveJob, AuditEntry, Breaker, CompletedJob, QueueConfig
from tests import factories

from .conftest import VIEW_ALL, url

pytestmark = pytest.mark.django_db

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
    ],
)
def test_an_ambiguous_filter_cancels_nothing(operator, query, fields):
    factories.pending_job()

    operator.post(url("activejob", "cancel") + query, fields)

    assert not CompletedJob.objects.exists()


def test_the_add_page_of_queues_pauses_a_queue(client_of):
    client, page = client_of("pause_queue"), url("queueconfig", "add")

    assert client.get(page).status_code == 200
    assert client.post(page, {"queue_name": "no name"}).status_code == 200
    assert client.post(page, {"queue_name": "email"}).status_code == 302
    assert client_of(*VIEW_ALL).post(page, {"queue_name": "other"}).status_code == 403
    assert list(QueueConfig.objects.values_list("pk", "paused")) == [("email", True)]


@pytest.mark.parametrize(("value", "name"), [("1", "active"), ("0", "paused")])
def test_schedules_can_be_filtered_by_enabled(viewer, value, name):
    factories.CronScheduleFactory(name="active")
    factories.CronScheduleFactory(name="paused", enabled=False)

    page = viewer.get(url("cronschedule"), {"enabled__exact": value})

    assert [line.schedule.name for line in page.context["schedules"]] == [name]
