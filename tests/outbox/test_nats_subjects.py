"""A fault of one NATS subject or event is no outage of the server."""

from __future__ import annotations

import asyncio
from uuid import uuid4

import nats
import pytest

from django_pgjobs.models import Breaker
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.outbox import publish
from django_pgjobs.testing import run_jobs

from .webhooks import problems, wait

pytestmark = [
    pytest.mark.django_db(transaction=True),
    pytest.mark.parametrize("broker", ["nats"], indirect=True),
]


@pytest.fixture
def subject(broker, settings):
    """Configure the target, and return a subject that has no stream."""
    settings.PGJOBS = {"OUTBOX": {"bus": broker.settings | {"MAX_ATTEMPTS": 5, "TIMEOUT": 2}}}
    return uuid4().hex


def add_stream(broker, subject, **options):
    async def add():
        async with await nats.connect(broker.server.url) as client:
            await client.jetstream().add_stream(name=subject, subjects=[subject], **options)

    asyncio.run(add())


def fail_five(subject, data=1):
    events = [publish(subject, data, to="bus") for _ in range(5)]
    run_jobs(raise_errors=False)
    assert {event.status for event in events} == {"failed"}


def is_outage():
    return Breaker.objects.exclude(state="closed").exists()


def test_a_subject_without_a_stream_does_not_stop_the_others(subject):
    fail_five(subject)

    event = publish("orders.placed", 1, to="bus")
    run_jobs(raise_errors=False)

    assert event.status == "completed"


@pytest.mark.exhaustive
def test_a_plain_subscriber_does_not_hide_that_the_stream_is_missing(broker, subject):
    with asyncio.Runner() as runner:
        client = runner.run(nats.connect(broker.server.url))
        runner.run(client.subscribe(subject))
        runner.run(client.flush())
        fail_five(subject)
        runner.run(client.close())

    assert not is_outage()


@pytest.mark.slow
def test_events_are_reported_and_wait_for_their_stream_through_a_restart(broker, subject):
    events = [publish(subject, 1, to="bus") for _ in range(5)]
    wait(*["1h"] * 6)
    assert problems() == {Kind.FAILING}

    broker.server.kill()
    try:
        wait("1h", "1h")
    finally:
        broker.server.start()
    add_stream(broker, subject)
    wait("1h", "1h")

    assert {event.status for event in events} == {"completed"}


def test_an_event_that_is_too_large_for_its_stream_is_no_outage(broker, subject):
    add_stream(broker, subject, max_msg_size=1_000)

    fail_five(subject, "x" * 1_000)

    assert not is_outage()


def test_a_full_stream_is_an_outage(broker, subject):
    add_stream(broker, subject, max_msgs=1, discard="new")
    publish(subject, 1, to="bus")
    run_jobs()

    fail_five(subject)

    assert is_outage()


@pytest.mark.exhaustive
def test_a_frozen_server_is_an_outage(broker, subject):
    with broker.server.suspended():
        fail_five(subject)

    assert is_outage()
