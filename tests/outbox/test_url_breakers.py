"""A broken URL stops only itself, and a host that is down gets few requests."""

from __future__ import annotations

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import ActiveJob, Breaker
from django_pgjobs.worker.finish import outcome_counter
from tests.outbox.webhooks import configure, deliver, problems, receiver, start_receiver, wait

__all__ = ["configure", "receiver", "start_receiver"]

pytestmark = pytest.mark.django_db

HOST = 'outbox/"customers","127.0.0.1"'


@pytest.fixture(autouse=True)
def _target(configure):
    configure(MAX_ATTEMPTS=100, FOR_CUSTOMERS=True)


def urls(receiver, status, count):
    return [receiver.url(f"{status}?token=secret{number}") for number in range(count)]


def opened():
    return set(Breaker.objects.exclude(state="closed").values_list("name", flat=True))


@pytest.mark.parametrize("status", [403, 429, 500])
def test_a_broken_url_stops_only_itself(receiver, status):
    deliver(*[receiver.url(status)] * 6)

    broken, healthy = deliver(receiver.url(status), receiver.url(200))

    assert (broken.status, healthy.status) == ("blocked", "completed")


def test_many_revoked_urls_blame_neither_their_host_nor_the_site(receiver):
    deliver(*urls(receiver, 403, 6) * 5)

    assert len(opened()) == 6
    assert HOST not in opened()
    assert problems() == set()


def test_a_host_with_a_working_url_is_not_down(receiver):
    deliver(receiver.url(200), *urls(receiver, 500, 12))

    assert opened() == set()


@pytest.mark.parametrize("count", [1, 12])
@pytest.mark.exhaustive
def test_an_outage_costs_few_requests_and_no_attempts(receiver, count):
    receiver.outage = "500"
    addresses = urls(receiver, 200, count) * (12 // count)
    events = deliver(*addresses) + deliver(*addresses)

    wait("31s", "31s", "31s")
    assert 12 < len(receiver.requests) <= 15
    assert sum(job.attempt for job in ActiveJob.objects.all()) == 12

    receiver.outage = None
    wait("2h", "31s")
    assert {event.status for event in events} == {"completed"}


def test_the_backlog_of_broken_urls_does_not_keep_their_host_blocked(receiver):
    broken = urls(receiver, 500, 12)
    deliver(*broken)
    *_, healthy = deliver(*broken, receiver.url(200))
    assert ActiveJob.objects.get(pk=healthy.id).held_by == f"breaker {HOST}"

    wait("31s")

    assert healthy.status == "completed"


def test_failing_urls_leave_room_for_the_breakers_of_hosts(receiver, monkeypatch):
    monkeypatch.setattr(outcome_counter, "_KEYS_AT_MOST", 2)
    deliver(*urls(receiver, 403, 2))

    deliver(*urls(receiver, 500, 12))

    assert opened() == {HOST}


def test_a_url_cannot_be_read_or_guessed_from_its_breakers_name(receiver, settings, caplog):
    for key in ("first", "second"):
        settings.SECRET_KEY = key
        deliver(*urls(receiver, 403, 1) * 5)

    assert len(opened()) == 2
    assert "secret0" not in f"{opened()} {caplog.text}"


def test_blocked_events_are_delivered_after_the_secret_key_changes(receiver, settings):
    # The tokens in the URLs are encrypted.
    settings.PGJOBS = settings.PGJOBS | {"ENCRYPTION_KEYS": [new_key()]}
    receiver.outage = "403"
    addresses = urls(receiver, 200, 1) * 5
    events = deliver(*addresses) + deliver(*addresses)
    settings.SECRET_KEY = "rotated"
    receiver.outage = None

    wait("2h", "31s")

    assert {event.status for event in events} == {"completed"}


@pytest.mark.parametrize(("status", "count"), [(500, 1), (404, 0)])
@pytest.mark.exhaustive
def test_slow_failures_open_a_urls_breaker(configure, receiver, status, count):
    configure(MAX_ATTEMPTS=1)
    for _ in range(5):
        wait("11 min")
        deliver(receiver.url(status))

    assert len(opened()) == count
