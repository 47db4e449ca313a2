"""A link with a secret, and the pages that could show it."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.guards.secrets import _warn_once
from tests.admin.conftest import url
from tests.management.calls import run

LINK = "https://shop.example/reset/?email=jane&token=canary"


@pytest.fixture(autouse=True)
def first_warning(db):
    _warn_once.cache_clear()


def summaries(client):
    job = ActiveJob.objects.latest("pk")
    pages = url("activejob"), url("activejob", "cancel"), url("activejob", "change", job.pk)
    texts = [client.get(page).text for page in pages]
    return "".join([*texts, run("pgjobs_show", job.pk), run("pgjobs_list")])
