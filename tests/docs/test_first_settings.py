"""Each way into the manual selects the newest defaults, and says what a rollback discards."""

from __future__ import annotations

import pytest
from django.db import connection, transaction
from django.urls import path
from rest_framework.decorators import api_view
from rest_framework.exceptions import AuthenticationFailed

from django_pgjobs.conf.defaults import NEWEST
from django_pgjobs.models import ActiveJob
from tests.app.jobs import noop

from .blocks import DOCS, blocks_of

WAYS_IN = [
    "guide/django-tasks.md",
    "start/migrating-from-celery.md",
    "start/migrating-from-other-queues.md",
    "start/tutorial.md",
]


def refuse_login(request):
    noop.enqueue()
    raise AuthenticationFailed


urlpatterns = [
    path("atomic/", api_view(["POST"])(refuse_login)),
    path("non-atomic/", transaction.non_atomic_requests(api_view(["POST"])(refuse_login))),
]


@pytest.mark.parametrize("page", WAYS_IN)
def test_the_page_selects_the_newest_defaults(page):
    line = f'PGJOBS = {{"DEFAULTS": "{NEWEST}"}}'

    assert any(line in block.code for block in blocks_of(DOCS / page))


@pytest.mark.urls(__name__)
@pytest.mark.parametrize(("url", "jobs"), [("/atomic/", 0), ("/non-atomic/", 1)])
def test_a_refused_login_keeps_its_job_only_outside_the_requests_transaction(
    tables, client, monkeypatch, url, jobs
):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", value=True)

    assert client.post(url).status_code == 403
    assert ActiveJob.objects.count() == jobs
