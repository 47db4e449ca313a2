"""Events reach real brokers."""

from __future__ import annotations

import asyncio
import json
from uuid import uuid4

import kombu
import nats
import pytest
from django.db import transaction
from django.utils import timezone

from django_pgjobs.exceptions import EventRefused
from django_pgjobs.models import Breaker
from django_pgjobs.outbox import AsyncTarget, Event, publish
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.testing import run_jobs
from tests.chaos.proxy import Proxy
from tests.fixtures.workers import wait_until
from tests.tiers import sample
from tools.machine import LOOPBACK, free_port

from .kafka_proxy import KafkaProxy

pytestmark = pytest.mark.django_db(transaction=True)


def test_committed_events_arrive_in_order(broker, settings):
    settings.PGJOBS = {"OUTBOX": {"events": {**broker.settings, "SOURCE": "shop"}}}
    published = []
    for number in range(4):
        with transaction.atomic():
            event = publish("orders.placed", {"number": number}, to="events", key="order 7")
            if number == 2:
                transaction.set_rollback(True)
            else:
                published.append(str(event.id))

    run_jobs()

    events = broker.receive("orders.placed")
    assert [event["data"]["number"] for event in events] == [0, 1, 3]
    assert [event["id"] for event in events] == published
    assert {(event["source"], event["type"], event["subject"]) for event in events} == {
        ("shop", "orders.placed", "order 7")
    }


def refuse_five(address, data):
    """Have five events fail, and return whether the target's breaker has stayed closed."""
    events = [publish("orders.placed", data, to="events", address=address) for _ in range(5)]
    run_jobs(raise_errors=False)
    assert {event.status for event in events} == {"failed"}
    return not Breaker.objects.exclude(state="closed").exists()


@pytest.mark.slow
@pytest.mark.parametrize("broker", sample(["sqs", "rabbitmq"]), indirect=True)
def test_one_bad_queue_or_event_stops_only_itself(broker, settings):
    target = dict(broker.settings)
    if target["URL"].startswith("sqs"):
        queue = {"url": target["URL"].replace("sqs://any:any@", "http://") + "/123456789012/gone"}
        target["TRANSPORT_OPTIONS"] = target["TRANSPORT_OPTIONS"] | {
            "predefined_queues": {"gone": queue}
        }
        settings.PGJOBS = {"OUTBOX": {"events": target}}
        assert refuse_five("undefined", 1)
        assert refuse_five("gone", 1)
    else:
        settings.PGJOBS = {"OUTBOX": {"events": target}}
        assert refuse_five("amq.reserved", 1)
    settings.PGJOBS = {"OUTBOX": {"events": broker.settings}, "MAX_PAYLOAD_BYTES": "2 MB"}
    assert refuse_five("large", "x" * (2**20 + 1))

    healthy = publish("orders.shipped", 1, to="events", address="healthy")
    run_jobs(raise_errors=False)

    assert healthy.status == "completed"


@pytest.mark.exhaustive
@pytest.mark.parametrize("broker", ["sqs"], indirect=True)
def test_a_fifo_queue_drops_duplicates_and_has_a_group_per_key(broker, settings):
    settings.PGJOBS = {"OUTBOX": {"events": broker.settings}}
    for number, key in enumerate(("Käufer 7", "Käufer 8", "Käufer 7", None, None)):
        publish("orders.placed", number, to="events", key=key)

    run_jobs(crash_after="handler")
    run_jobs()

    events = sorted(broker.receive("orders.placed"), key=lambda event: event["data"])
    groups = [event["group"] for event in events]
    assert [groups.index(group) for group in groups] == [0, 1, 0, 3, 4]


def only(*names, is_exhaustive=False):
    """Run a test with these brokers. All but the first, and RabbitMQ, are further cases."""
    if is_exhaustive:
        cases = [pytest.param(name, marks=pytest.mark.exhaustive) for name in names]
        return pytest.mark.parametrize("broker", cases, indirect=True)
    fast = {names[0]} - {"rabbitmq"}
    cases = [pytest.param(one, marks=() if one in fast else pytest.mark.slow) for one in names]
    return pytest.mark.parametrize("broker", cases, indirect=True)


def new_address():
    return f"orders.{uuid4().hex}"


def event_to(address, data=1):
    now = timezone.now()
    return Event(
        id=uuid4().hex, source="shop", type="placed", time=now, data=data, key="7", address=address
    )


@pytest.fixture
def connect(broker, settings):
    """Return a function that configures a target and returns its send(), in one event loop."""

    def connect(**options):
        settings.PGJOBS = {"OUTBOX": {"events": {**broker.settings, **options}}}
        target = get_target("events")

        def send(*events):
            try:
                outcome = target.send(events)
                return runner.run(outcome) if isinstance(target, AsyncTarget) else outcome
            except Exception as error:
                return [error] * len(events)

        return send

    with asyncio.Runner() as runner:
        yield connect


def wait_for_delivery(send, address):
    """Send an event until it is accepted, which a short TIMEOUT may prevent on a busy machine."""
    wait_until(lambda: send(event_to(address)) == [None], "an event is accepted")


@only("redis", "nats", "rabbitmq", is_exhaustive=True)
def test_a_frozen_broker_times_out_and_is_used_again_later(broker, connect):
    send, address = connect(TIMEOUT=1), new_address()
    wait_for_delivery(send, address)

    with broker.server.suspended():
        # In turn, these would outlast the test.
        errors = send(*(event_to(address) for _ in range(200)))

    assert {type(error) for error in errors} == {TimeoutError}
    wait_for_delivery(send, address)


@only("redis", "nats", is_exhaustive=True)
def test_connecting_to_a_frozen_broker_times_out(broker, connect):
    send = connect(TIMEOUT=0.5)

    with broker.server.suspended():
        (error,) = send(event_to(new_address()))

    assert isinstance(error, TimeoutError)


@only("redis", "nats", is_exhaustive=True)
def test_a_connection_that_was_reset_while_idle_costs_no_attempt(broker, connect):
    with Proxy(broker.server.port) as proxy:
        send, address = connect(**through(proxy, broker)), new_address()
        assert send(event_to(address)) == [None]
        proxy.reset()
        wait_until(lambda: not proxy.connections, "the connection is reset")
        # Lets an event loop notice that.
        send()

        assert send(event_to(address)) == [None]


@only("nats", is_exhaustive=True)
def test_a_connection_that_went_silent_is_replaced(broker, connect):
    with Proxy(broker.server.port) as proxy:
        send, address = connect(TIMEOUT=1, **through(proxy, broker)), new_address()
        wait_for_delivery(send, address)
        (link,) = proxy._links
        proxy.mute(link.port)

        assert isinstance(send(event_to(address))[0], TimeoutError)
        wait_for_delivery(send, address)


def through(proxy, broker):
    url = broker.server.url.replace(str(broker.server.port), str(proxy.port))
    return {"URL" if "URL" in broker.settings else "SERVERS": url}


@only("nats")
def test_nats_that_is_down_is_named_as_the_cause(connect):
    send = connect(SERVERS=f"nats://{LOOPBACK}:{free_port()}")

    assert isinstance(send(event_to(new_address()))[0], nats.errors.NoServersError)


@only("nats")
def test_an_event_that_only_its_headers_make_too_large_fails_alone(connect):
    send, address = connect(), new_address()
    room = 2**20 - len(event_to(address, "").as_json())

    large, small = send(event_to(address, "x" * (room - 10)), event_to(address))

    assert (type(large), small) == (EventRefused, None)


@only("kafka")
def test_a_refused_batch_does_not_block_its_partition(broker, connect):
    with KafkaProxy(broker.settings["SERVERS"]) as proxy:
        send, address = connect(SERVERS=proxy.address), new_address()
        assert send(event_to(address)) == [None]
        proxy.error = KafkaProxy.NOT_AUTHORIZED
        assert send(event_to(address))[0].errno == KafkaProxy.NOT_AUTHORIZED
        proxy.error = None

        assert send(event_to(address)) == [None]


@only("kafka", is_exhaustive=True)
def test_a_batch_that_kafka_would_retry_forever_times_out(broker, connect):
    with KafkaProxy(broker.settings["SERVERS"]) as proxy:
        send, address = connect(SERVERS=proxy.address, TIMEOUT=2), new_address()
        wait_for_delivery(send, address)
        proxy.error = KafkaProxy.NOT_ENOUGH_REPLICAS

        assert isinstance(send(event_to(address, "abandoned"))[0], TimeoutError)
        proxy.error = None
        wait_for_delivery(send, address)

    assert "abandoned" not in [event["data"] for event in broker.receive(address)]


@only("rabbitmq", is_exhaustive=True)
def test_events_reach_queues_and_exchanges_that_have_arguments(broker, connect):
    arguments = [
        {"x-queue-type": "quorum"},
        {"x-message-ttl": 600_000},
        {"x-dead-letter-exchange": "dead"},
        {"x-max-priority": 5},
    ]
    queues = [kombu.Queue(new_address(), queue_arguments=one) for one in arguments]
    exchange = kombu.Exchange(new_address(), "direct", arguments={"alternate-exchange": "rest"})
    bound = kombu.Queue(new_address(), exchange, routing_key="placed")
    with kombu.Connection(broker.server.url) as connection:
        channel = connection.default_channel
        for queue in [*queues, bound]:
            queue(channel).declare()

        assert connect()(*(event_to(queue.name) for queue in queues)) == [None] * 4
        routed, unrouted = connect(EXCHANGE=exchange.name)(event_to("placed"), event_to("other"))

        assert (routed, type(unrouted)) == (None, EventRefused)
        assert [json.loads(one(channel).get().body)["data"] for one in [*queues, bound]] == [1] * 5


@only("rabbitmq", is_exhaustive=True)
def test_a_deleted_queue_is_created_again(broker, connect):
    send, address = connect(), new_address()
    assert send(event_to(address)) == [None]
    with kombu.Connection(broker.server.url) as connection:
        connection.default_channel.queue_delete(address)

    assert send(event_to(address, 2)) == [None]
    assert [event["data"] for event in broker.receive(address)] == [2]


@only("rabbitmq", is_exhaustive=True)
def test_a_memory_alarm_costs_a_chunk_one_timeout(broker, connect):
    send, address = connect(TIMEOUT=1), new_address()

    with broker.server.out_of_memory():
        errors = send(*(event_to(address) for _ in range(200)))

    assert None not in errors
    wait_for_delivery(send, address)
