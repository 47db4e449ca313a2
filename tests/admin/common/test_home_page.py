"""Our entries on the admin's home page and in its sidebar."""

from __future__ import annotations

import re
from datetime import timedelta

import pytest
from django.apps import apps
from django.contrib import admin
from django.db import connection
from django.test.utils import CaptureQueriesContext, isolate_apps
from django.urls import path

from django_pgjobs.admin import ActiveJobAdmin, CronScheduleAdmin
from django_pgjobs.admin.common import timeouts
from django_pgjobs.models import ActiveJob, CronSchedule
from tests import factories
from tests.admin.conftest import MODELS, url
from tests.night import ADMIN

pytestmark = pytest.mark.django_db


def links(response):
    return [model["admin_url"] for app in response.context["app_list"] for model in app["models"]]


def test_the_home_page_links_to_the_overview_without_reading_our_tables(viewer):
    ActiveJobAdmin(ActiveJob, admin.site)

    with CaptureQueriesContext(connection) as queries:
        response = viewer.get("/admin/")

    assert (links(response)[0], links(response).count(ADMIN)) == (ADMIN, 1)
    assert url("activejob", "problems") in response.text
    assert all('"auth_' in one["sql"] or '"django_' in one["sql"] for one in queries)


def test_the_link_needs_no_collected_script(viewer, monkeypatch):
    def find(name):
        if name.startswith("pgjobs/"):
            raise ValueError(name)
        return name

    monkeypatch.setattr("django.contrib.staticfiles.storage.staticfiles_storage.url", find)

    assert links(viewer.get("/admin/"))[0] == ADMIN


def test_the_count_is_the_title_of_the_overview(operator, monkeypatch):
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", "0")
    factories.pending_job(scheduled_at=factories.server_now() - timedelta(hours=1))

    title = operator.get(url("activejob", "problems")).json()["title"]

    assert title[0].isdecimal()
    assert f"data-live>{title}</h1>" in operator.get(ADMIN).text


def test_a_user_without_our_permissions_gets_neither_link_nor_count(client_of):
    client = client_of()

    assert links(client.get("/admin/")) == []
    assert client.get(url("activejob", "problems")).status_code == 403


def test_the_home_page_and_the_sidebar_have_three_entries(admin_client):
    for page in ("/admin/", "/admin/auth/group/"):
        listed = admin_client.get(page).context["available_apps"]
        (app,) = (app for app in listed if app["app_label"] == "django_pgjobs")

        urls = [entry["admin_url"] for entry in app["models"]]
        assert urls == [ADMIN, url("activejob"), f"{ADMIN}?pages"], page


def reachable(client):
    """Return the links of the home page, and those of "All pages" if it links to that."""
    found = set(re.findall('href="(.*?)"', client.get("/admin/").text))
    if f"{ADMIN}?pages" in found:
        table = re.search('id="pages".*?</table>', client.get(f"{ADMIN}?pages").text, re.S)[0]
        found |= set(re.findall('href="(.*?)"', table))
    return {link for link in found if link.startswith(ADMIN) and "?" not in link} - {ADMIN}


@pytest.mark.parametrize(
    "models",
    [
        MODELS,
        ("quota",),
        ("completedjob", "breaker", "queueconfig"),
        ("limit", "quota", "breaker"),
    ],
    ids=["all", "one", "history", "no jobs"],
)
def test_a_user_reaches_what_they_may_view_and_nothing_else(client_of, models):
    client = client_of(*(f"view_{model}" for model in models))

    assert len(links(client.get("/admin/"))) <= 3
    assert reachable(client) == set(map(url, models))


def test_a_user_who_may_only_add_reaches_the_forms(client_of):
    models = ("quota", "cronschedule", "tenantconfig")

    client = client_of("run_schedule", *(f"add_{model}" for model in models))

    assert reachable(client) == {url(model, "add") for model in models}


with isolate_apps("django_pgjobs"):

    class Report(CronSchedule):
        class Meta:
            app_label = "django_pgjobs"
            proxy = True


class Unlisted(CronScheduleAdmin):
    def has_module_permission(self, request):
        return False


site = admin.AdminSite(name="own")
site.register(Report)
site.register(CronSchedule, Unlisted)
for model in (apps.get_model("django_pgjobs", name) for name in ("activejob", "quota", "limit")):
    site.register(model, type(admin.site.get_model_admin(model)))
urlpatterns = [path("own/", site.urls)]


@pytest.mark.urls(__name__)
def test_a_project_keeps_what_it_has_added_or_hidden(admin_client):
    home = links(admin_client.get("/own/"))
    listed = links(admin_client.get(home[-1]))

    assert [link.removeprefix("/own/django_pgjobs/") for link in home] == [
        *("", "activejob/", "report/", "?pages")
    ]
    assert {link.split("/")[-2] for link in listed} == {"activejob", "quota", "limit", "report"}
