"""A fault of one Kafka topic or event is no outage of the cluster."""

from __future__ import annotations

from datetime import UTC, time

import pytest

from django_pgjobs.models import Breaker
from django_pgjobs.outbox import publish
from django_pgjobs.testing import run_jobs

from .kafka_proxy import KafkaProxy
from .webhooks import wait

pytestmark = [
    pytest.mark.django_db(transaction=True),
    pytest.mark.parametrize("broker", ["kafka"], indirect=True),
    pytest.mark.exhaustive,
]


@pytest.fixture
def proxy(broker, settings):
    with KafkaProxy(broker.settings["SERVERS"]) as proxy:
        target = {
            "SERVERS": proxy.address,
            "TIMEOUT": 2,
            "MAX_REQUEST_SIZE": 5000,
            "MAX_ATTEMPTS": 2,
        }
        settings.PGJOBS = {"OUTBOX": {"events": broker.settings | target}}
        yield proxy


def fail_five(data=1):
    """Publish events that fail, and return whether a breaker has opened."""
    events = [publish("prices", data, to="events") for _ in range(5)]
    run_jobs(raise_errors=False)
    assert {event.status for event in events} == {"failed"}
    return Breaker.objects.exclude(state="closed").exists()


@pytest.mark.slow
def test_a_missing_topic_does_not_stop_the_others(proxy):
    proxy.missing = b"prices"
    assert not fail_five()

    event = publish("orders", 1, to="events")
    run_jobs(raise_errors=False)

    assert event.status == "completed"


def test_a_forbidden_topic_is_no_outage(proxy):
    proxy.forbidden = b"prices"

    assert not fail_five()


@pytest.mark.parametrize("data", ["x" * 6000, time(9, tzinfo=UTC)], ids=["too large", "not JSON"])
def test_a_bad_event_is_no_outage(proxy, data):
    assert not fail_five(data)


def test_a_cluster_that_goes_down_is_not_taken_for_a_missing_topic(proxy):
    proxy.fatal = b"prices"

    assert fail_five()


@pytest.mark.parametrize("fault", ["missing", "forbidden"])
def test_events_wait_for_their_topic(proxy, fault):
    events = [publish("prices", 1, to="events") for _ in range(5)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(proxy, fault, b"prices")
        wait("1s", "1h")

    wait("1h", "1h")

    assert {event.status for event in events} == {"completed"}


def test_an_oversized_event_does_not_wait_for_a_fix(proxy):
    event = publish("prices", "x" * 6000, to="events")

    wait("1s", "1h")

    assert event.status == "dead"
