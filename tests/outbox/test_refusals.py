"""The health check notices when no customer gets their webhooks."""

from __future__ import annotations

from urllib.parse import urlsplit

import pytest
from django.db import connection

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.outbox import publish
from django_pgjobs.outbox.webhooks import Webhooks
from tests.outbox.webhooks import configure, problems, receiver, send, start_receiver, wait

__all__ = ["configure", "receiver", "start_receiver"]

pytestmark = pytest.mark.django_db


class ManyHosts(Webhooks):
    """Lets one receiver stand for many hosts, which the query string names."""

    def host_of(self, address):
        return urlsplit(address).query or "host"


@pytest.fixture
def send_to(configure, receiver):
    """Return a function that sends an event to each host, and lets two minutes pass."""
    configure(BACKEND=f"{__name__}.ManyHosts", FOR_CUSTOMERS=True, MAX_ATTEMPTS=100)

    def send_to(hosts, status):
        for host in hosts:
            send(receiver.url(f"{status}?{host}"))
        wait("1s", "2m")

    return send_to


@pytest.mark.parametrize("attempts", [100, 1], ids=["retrying", "dead"])
def test_refusals_on_three_hosts_are_reported_until_a_delivery(send_to, settings, attempts):
    settings.PGJOBS["OUTBOX"]["customers"]["MAX_ATTEMPTS"] = attempts
    settings.PGJOBS = {**settings.PGJOBS}
    send_to("a", 200)
    send_to("aab", 400)
    assert problems() == set()

    send_to("c", 400)
    found = read_health_data(connection.connection, get_settings()).causes
    (problem,) = (problem for problem in found if problem.kind is Kind.FAILING)
    assert (problem.is_error, problem.size) == (True, 3)
    assert "400" in problem.text

    send_to("d", 200)
    assert problems() == set()


def test_the_retries_of_abandoned_receivers_are_not_reported(send_to, receiver):
    send_to("abc", 404)
    send_to("d", 200)
    requests = len(receiver.requests)

    wait("1h")

    assert len(receiver.requests) > requests
    assert problems() == set()


def test_the_first_answers_are_not_reported_at_once(send_to, receiver):
    for host in "abc":
        send(receiver.url(f"404?{host}"))

    wait("1s")

    assert problems() == set()


def test_a_delivery_to_an_own_service_hides_nothing(send_to, settings, receiver):
    targets = settings.PGJOBS["OUTBOX"]
    settings.PGJOBS = {
        "OUTBOX": targets | {"own": targets["customers"] | {"FOR_CUSTOMERS": False}}
    }
    send_to("abc", 400)

    publish("placed", {}, to="own", address=receiver.url(200))
    wait("1s")

    assert problems() == {Kind.FAILING}
