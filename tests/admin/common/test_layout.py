"""The layout of all admin pages: tabs, breadcrumbs, title and live refresh."""

from __future__ import annotations

import re

import pytest
from django.urls import reverse

from django_pgjobs import enqueue_batch
from django_pgjobs.commands import schedule_command
from django_pgjobs.models import Quota
from django_pgjobs.schema.mail_names import EMAIL_BREAKER
from tests import factories
from tests.admin.conftest import MODELS, url
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


def tabs_of(response):
    """Return the labels of the tabs of a page, and that of the current one."""
    nav = re.search(r'<nav class="pg-nav" aria-label="Jobs">(.*?)</nav>', text_of(response), re.S)
    tabs = re.findall(r"<a ([^>]*)>([^<]*)</a>", nav[1])
    return [label for _, label in tabs], [
        label for attrs, label in tabs if "aria-current" in attrs
    ]


def text_of(response):
    assert response.status_code == 200
    return response.content.decode()


def test_only_tabs_that_the_user_may_view_are_shown(client_of, viewer):
    path = reverse("admin:app_list", args=["django_pgjobs"])

    factories.LimitFactory()
    everything, current = tabs_of(viewer.get(path))
    few, _ = tabs_of(client_of("view_jobworker", "change_limit").get(path))

    assert everything[:4] == ["Overview", "Jobs", "Job names", "Errors"]
    assert current == ["Overview"]
    assert few == ["Overview", "Workers", "Limits"]


@pytest.mark.parametrize(
    ("tab", "model", "use"),
    [
        ("Schedules", "cronschedule", factories.CronScheduleFactory),
        ("Limits", "limit", factories.LimitFactory),
        ("Limits", "limit", factories.BreakerFactory),
        ("Limits", "limit", lambda: Quota.objects.create(tenant_id=0, max_backlog=5)),
        ("Limits", "limit", lambda: noop.using(group="a").enqueue()),
        ("Batches", "jobbatch", lambda: enqueue_batch([noop.prepare()])),
    ],
    ids=["schedule", "limit", "breaker", "quota", "group", "batch"],
)
def test_a_tab_is_hidden_until_its_feature_is_used(viewer, tab, model, use):
    before, _ = tabs_of(viewer.get(url("jobworker")))
    assert tab not in before
    assert tabs_of(viewer.get(url(model)))[1] == [tab]

    use()

    assert set(tabs_of(viewer.get(url("jobworker")))[0]) == {*before, tab}


@pytest.mark.usefixtures("declare")
@pytest.mark.parametrize(
    ("limit", "state", "is_shown"),
    [
        ({}, "closed", False),
        ({}, "open", True),
        ({"at_a_time": 2}, "closed", True),
        ({"at_a_time_override": 0}, "closed", True),
        ({"name": "own"}, "closed", True),
    ],
)
def test_commands_and_mail_bring_no_limits_tab_while_all_is_usual(viewer, limit, state, is_shown):
    command = schedule_command("clearsessions", cron="0 3 * * *")
    factories.LimitFactory(**{"name": command.name, "at_a_time": 1, **limit})
    factories.BreakerFactory(name=EMAIL_BREAKER)
    factories.BreakerFactory(name=f"{EMAIL_BREAKER}/smtp", keyed_by=EMAIL_BREAKER, state=state)

    assert ("Limits" in tabs_of(viewer.get(url("jobworker")))[0]) == is_shown


@pytest.mark.slow
def test_lists_and_detail_pages_use_the_layout(operator):
    job, queue = factories.dead_job(), factories.PausedQueueFactory()
    pages = {
        **{url(model): None for model in MODELS},
        url("completedjob", "change", job.pk): "Jobs",
        url("completedjob", "history", job.pk): "Jobs",
        url("completedjob", "redrive"): "Jobs",
        url("jobattempt", "errors"): "Errors",
        url("queueconfig", "change", queue.pk): "Overview",
        url("tenantconfig", "add"): "Tenants",
    }

    for path, tab in pages.items():
        response = operator.get(path)
        text = text_of(response)
        assert (text.count('id="pgjobs"'), text.count("<h1")) == (1, 1), path
        assert len(tabs_of(response)[1]) == 1, path
        assert tab in {None, *tabs_of(response)[1]}, path


def test_the_breadcrumbs_lead_back_through_the_list(viewer):
    job = factories.dead_job()

    text = text_of(viewer.get(url("completedjob", "change", job.pk)))

    trail = re.search(r'class="breadcrumbs">(.*?)</(?:ol|div)>', text, re.S)[1]
    assert re.findall('href="(.*?)"', trail) == [
        "/admin/",
        "/admin/django_pgjobs/",
        url("completedjob") + "?status=dead",
    ]
