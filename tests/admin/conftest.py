"""Fixtures of the admin: users with permissions, and registered jobs."""

from __future__ import annotations

import re

import pytest
from django.contrib.auth.models import Permission, User
from django.test import Client
from django.urls import reverse

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import registry

MODELS = (
    "activejob",
    "auditentry",
    "completedjob",
    "databasestate",
    "jobattempt",
    "breaker",
    "jobbatch",
    "limit",
    "quota",
    "queueconfig",
    "tenantconfig",
    "cronschedule",
    "jobworker",
)
VIEW_ALL = tuple(f"view_{model}" for model in MODELS)


def url(model, page="changelist", *args):
    """Return the URL of an admin page."""
    return reverse(f"admin:django_pgjobs_{model}_{page}", args=args)


def messages_of(response):
    """Return the texts of the messages that a page shows."""
    return [str(message) for message in response.context["messages"]]


def agree(client, asked, **given):
    """Submit the confirmation form of a bulk action, as a browser does."""
    counted = re.findall(r'name="counted" value="(.*?)"', asked.text)
    values = {"reason": "Test.", "counted": counted, **given}
    headers = {"Referer": asked.wsgi_request.build_absolute_uri()}
    return client.post(asked.context["address"], values, headers=headers, follow=True)


def change_schedule(client, schedule, **changes):
    """Open the form of a schedule, and send it with some fields changed."""
    path = url("cronschedule", "change", schedule.pk)
    form = client.get(path).context["adminform"].form
    shown = {field.name: field.value() for field in form if field.value() is not None}
    return client.post(path, shown | changes)


def noop(number: int = 0) -> None:
    """Do nothing."""


@pytest.fixture
def client_of(db):
    """Return a function that logs in a staff user with some of our permissions."""

    def client_of(*permissions):
        user = User.objects.create_user(f"user {User.objects.count()}", is_staff=True)
        ours = Permission.objects.filter(content_type__app_label="django_pgjobs")
        user.user_permissions.set(ours.filter(codename__in=permissions))
        client = Client()
        client.force_login(user)
        client.user = user
        return client

    return client_of


@pytest.fixture
def viewer(client_of):
    """Return a client that may view everything except payloads."""
    return client_of(*VIEW_ALL)


@pytest.fixture
def operator(client_of):
    """Return a client that may do everything."""
    return client_of(
        *VIEW_ALL,
        "view_payload",
        "cancel_job",
        "redrive_job",
        "reschedule_job",
        "clone_job",
        "message_job",
        "pause_queue",
        "pause_schedule",
        "run_schedule",
        "manage_breaker",
        "manage_worker",
        "mute_error",
        *(f"{verb}_{model}" for verb in ("add", "change", "delete") for model in MODELS),
    )


@pytest.fixture(autouse=True)
def definitions(monkeypatch):
    """Register two jobs and no others, in the queues default and email."""
    monkeypatch.setattr(registry, "_definitions", {})
    registry.add(JobDefinition(name="tests.noop", function=noop))
    registry.add(JobDefinition(name="tests.mail", function=noop, queue="email"))
