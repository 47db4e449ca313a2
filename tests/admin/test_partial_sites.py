"""An admin site that has only some of our models links only to the pages that it has."""

from __future__ import annotations

import re

import pytest
from django.apps import apps
from django.contrib import admin
from django.urls import path, resolve

from django_pgjobs.admin.jobs import list_page
from tests.admin.conftest import MODELS
from tests.night import ADMIN, Night


def site_with(name):
    site, model = admin.AdminSite(name=name), apps.get_model("django_pgjobs", name)
    site.register(model, type(admin.site.get_model_admin(model)))
    return site


urlpatterns = [
    path("admin/", admin.site.urls),
    *(path(f"{name}/", site_with(name).urls) for name in MODELS),
]


@pytest.mark.exhaustive
@pytest.mark.urls(__name__)
def test_each_model_works_alone(connection, admin_client, subtests, monkeypatch):
    monkeypatch.setattr(list_page, "PAGE", 3)
    night = Night()
    night.fill(connection)
    pages = [page.removeprefix(ADMIN) for page in night.pages().values()]
    pages += [f"completedjob/{night.jobs['dead']}/change/", "completedjob/?status=pending"]

    for model in MODELS:
        with subtests.test(model):
            for page in {"", f"{model}/", *(one for one in pages if one.startswith(model))}:
                response = admin_client.get(f"/{model}/django_pgjobs/{page}")
                # A job in the table that the site lacks is not found, or is forbidden.
                needs_jobs = "job/" in page or page.startswith("jobbatch/cancel/")
                assert response.status_code == 200 or needs_jobs, page
                assert "#no-page" not in response.text, page
                for link in set(re.findall(r'="(/\w+/django_pgjobs/[^"?#]*)', response.text)):
                    assert (resolve(link).namespace, bool(resolve(link).url_name)) == (model, True)
