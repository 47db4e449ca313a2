"""Every form that the admin's pages lead to acts once, and saves only what its user changed."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.contrib import admin
from django.contrib.auth.models import User
from django.db.models.signals import post_save
from django.test import Client
from django.urls import resolve

from django_pgjobs.admin.common import repeats
from django_pgjobs.admin.common.base import ConfigAdmin
from django_pgjobs.models import AuditEntry
from django_pgjobs.models.internal import FormPost
from tests import factories
from tests.admin.conftest import url
from tests.admin.forms import SCHEDULE
from tests.admin.walking import find_forms, open_form, result_of, rolled_back
from tests.night import Night

pytestmark = pytest.mark.slow

#: What is typed wherever a form has such a field, and has left it empty.
ANSWERS = {
    **SCHEDULE,
    "reason": "A test.",
    "at": "2099-01-01T03:14",
    "queue": "images",
    "to_queue": "images",
    "max_backlog": "5",
    "concurrency": "5",
    "tenant_id": "77",
    "value": "1",
}

#: Two valid values for a field that takes a duration, and for one that takes a number.
DURATIONS = {"target": ("3 min", "4 min"), "priority_aging": ("3 min", "4 min")}
NUMBERS = ("3", "4")


def log_in(name):
    client = Client()
    client.force_login(User.objects.create_superuser(name))
    return client


def answer(form):
    empty = [name for name, values in form.values.items() if values == [""]]
    return {name: ANSWERS[name] for name in empty if name in ANSWERS}


def post_three_times(client, form):
    """Post a form, again while that request is being handled, and again after it."""
    overlapping = []

    def post():
        return result_of(client, form.post(client, **answer(form)))

    def post_meanwhile(**kwargs):
        post_save.disconnect(post_meanwhile, FormPost)
        entries = AuditEntry.objects.count()
        overlapping.append((str(post()), AuditEntry.objects.count() - entries))

    entries_before = AuditEntry.objects.count()
    post_save.connect(post_meanwhile, FormPost)
    try:
        first = post()
    finally:
        post_save.disconnect(post_meanwhile, FormPost)
    entries = AuditEntry.objects.count()

    repeat = post()

    # A post that was refused may be made again, and is refused again.
    assert "already submitted" in str(repeat) or (repeat == first and entries == entries_before)
    assert AuditEntry.objects.count() == entries
    assert [("already submitted" in said, added) for said, added in overlapping] == [(True, 0)]


def list_editable(form):
    """Return two values for each field whose change needs no other."""
    numbers = {field["name"]: NUMBERS for field in form.html.select("[type=number]")}
    return numbers | {name: DURATIONS[name] for name in DURATIONS if name in form.values}


def save_with_colleague(anna, boris, page):
    """Save different fields, and then the same one, each time with Boris in between."""
    opened = open_form(anna, page, -1)
    (name, (value, other_value)), *others = list_editable(opened).items()
    changes = {other: values[0] for other, values in others}

    assert open_form(boris, page, -1).post(boris, **{name: value}).status_code == 302, page
    assert opened.post(anna, **changes).status_code == 302, page

    saved = open_form(anna, page, -1).values
    assert saved == saved | {name: [text] for name, text in (changes | {name: value}).items()}

    assert "Someone else" in opened.post(anna, **{name: other_value}).text, page
    assert open_form(anna, page, -1).values[name] == [value]


def test_every_form_acts_once_and_keeps_a_colleagues_change(connection, monkeypatch, subtests):
    """One test, because finding the forms takes most of its time."""
    monkeypatch.setattr(repeats, "_PATIENCE", timedelta(milliseconds=1))
    monkeypatch.setattr(repeats, "_POLL_INTERVAL", 0)
    night = Night()
    night.fill(connection)
    connection.execute("SELECT setval('cron_schedules_id_seq', 10000)")
    job = factories.dead_job(job_name="tests.noop")
    anna = log_in("anna")
    boris = log_in("boris")
    forms = find_forms(anna, [url("completedjob", "change", job.pk), *night.pages().values()])

    for form in forms:
        with subtests.test(form.action), rolled_back():
            post_three_times(anna, form)

    edited = set()
    for form in forms:
        match = resolve(form.action.partition("?")[0])
        is_change = match.url_name.endswith("_change") or form.html.select("[name^=shown-]")
        if is_change and list_editable(form):
            with subtests.test(form.page), rolled_back():
                save_with_colleague(anna, boris, form.page)
                edited.add(match.func.model_admin)
    pages = admin.site._registry.values()
    assert edited >= {page for page in pages if isinstance(page, ConfigAdmin)}
    assert any(form.action.endswith("/clone/") for form in forms)
