"""What the rollback of a request discards, as the manual says."""

from __future__ import annotations

import pytest
from django.db import connection, transaction
from django.urls import path
from rest_framework.decorators import api_view
from rest_framework.exceptions import AuthenticationFailed

from django_pgjobs.models import ActiveJob
from tests.app.jobs import noop


def refuse_login(request):
    noop.enqueue()
    raise AuthenticationFailed


urlpatterns = [
    path("atomic/", api_view(["POST"])(refuse_login)),
    path("non-atomic/", transaction.non_atomic_requests(api_view(["POST"])(refuse_login))),
]


@pytest.mark.urls(__name__)
@pytest.mark.parametrize(("url", "jobs"), [("/atomic/", 0), ("/non-atomic/", 1)])
def test_a_refused_login_keeps_its_job_only_outside_the_requests_transaction(
    tables, client, monkeypatch, url, jobs
):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", value=True)

    assert client.post(url).status_code == 403
    assert ActiveJob.objects.count() == jobs
