"""A fault of one address is no outage of its host."""

from __future__ import annotations

import pytest

from django_pgjobs.models import Breaker
from tests.outbox.webhooks import configure, deliver, start_receiver

__all__ = ["configure", "start_receiver"]

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize("status", [302, 400, 404])
def test_a_bad_url_does_not_delay_others_on_its_host(configure, start_receiver, status):
    configure()
    receiver = start_receiver()
    deliver(*[receiver.url(status)] * 6)

    assert not Breaker.objects.exclude(state="closed").exists()
    assert deliver(receiver.url(200))[0].status == "completed"


@pytest.mark.parametrize("status", [401, 403, 408, 429, 500])
def test_a_host_in_trouble_opens_its_breaker(configure, start_receiver, status):
    configure()
    receiver = start_receiver()
    receiver.retry_after = "0"
    deliver(*[receiver.url(status)] * 6)

    assert Breaker.objects.exclude(state="closed").exists()
