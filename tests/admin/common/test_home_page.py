"""The link to the overview on the admin's home page."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.contrib import admin
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgjobs.admin import ActiveJobAdmin
from django_pgjobs.admin.common import timeouts
from django_pgjobs.models import ActiveJob
from tests import factories
from tests.admin.conftest import url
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
    monkeypatch.setattr(timeouts, "LONGEST", "0")
    factories.pending_job(scheduled_at=factories.server_now() - timedelta(hours=1))

    title = operator.get(url("activejob", "problems")).json()["title"]

    assert title[0].isdecimal()
    assert f"data-live>{title}</h1>" in operator.get(ADMIN).text


def test_a_user_without_our_permissions_gets_neither_link_nor_count(client_of):
    client = client_of()

    assert links(client.get("/admin/")) == []
    assert client.get(url("activejob", "problems")).status_code == 403
