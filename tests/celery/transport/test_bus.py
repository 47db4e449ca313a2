"""The bus that carries Celery's commands, replies, events and Broadcast tasks."""

from __future__ import annotations

from contextlib import ExitStack, closing

import pytest
from django.db import ProgrammingError, transaction
from django.db import connection as django_connection
from kombu.common import Broadcast

from django_pgjobs.celery.broker import bus
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.maintenance.celery_results import ResultPruner
from django_pgjobs.models.celery import CeleryBusMessage
from django_pgjobs.store.celery.bus import CHANNEL, BusMessage, read_bus, write_bus
from tests.celery.transport.roles import acting_as
from tests.fixtures.workers import PATIENCE, wait_until

from . import tasks


@pytest.fixture
def subscribe(quiet_bus):
    with ExitStack() as stack:

        def subscribe(pattern="", **options):
            subscription = bus.Subscription("news", pattern, **options)
            stack.enter_context(closing(subscription))
            subscription.open()
            return subscription

        yield subscribe


def received(subscription, count):
    wait_until(lambda: len(subscription.inbox) >= count, f"{count} messages arrive")
    return list(subscription.inbox)


@pytest.mark.slow
@pytest.mark.parametrize("listen", [True, False])
def test_each_subscriber_gets_the_later_messages_that_match(subscribe, settings, listen):
    settings.PGJOBS = {"LISTEN": listen}
    large = {"text": "é\0" * 100_000, "bytes": b"\xff"}
    bus.send(bus.pack("too early", "news", "worker.online"))
    everything, of_workers = subscribe(), subscribe(r"^worker\.")

    bus.send(bus.pack("elsewhere", "other", "worker.online"))
    bus.send(bus.pack(large, "news", "task.started"))
    bus.send(bus.pack("last", "news", "worker.offline"))

    assert received(everything, 2) == [large, "last"]
    assert received(of_workers, 1) == ["last"]


def test_an_urgent_message_does_not_wait_for_a_poll(subscribe, monkeypatch, connection):
    monkeypatch.setattr(bus, "_POLL_EVERY", 2 * PATIENCE)
    subscription = subscribe()

    for number in (1, 2, 3):
        bus.send(bus.pack(number, "news", ""))
        assert received(subscription, number)[-1] == number

    subscription.close()
    connection.execute(f"NOTIFY {CHANNEL}")


def test_only_a_notification_makes_the_reader_look_for_urgent_messages(subscribe, monkeypatch):
    monkeypatch.setattr(bus, "_POLL_URGENT_EVERY", 10 * PATIENCE)
    urgent, polled = subscribe("both", is_urgent=True), subscribe()

    # The reader is past its first read after two messages, and past the third after two more.
    for count, key in enumerate(["one", "one", "both", "one", "one"], 1):
        bus.send(bus.pack("silent", "news", key, is_urgent=False))
        received(polled, count)
    assert not urgent.inbox

    bus.send(bus.pack("notified", "news", "both"))
    assert received(urgent, 2) == ["silent", "notified"]


def test_a_message_that_commits_after_its_successor_is_read_once(connect):
    slow, fast = connect(), connect()
    since, _ = read_bus(fast, "news", "", None)

    with slow.transaction():
        write_bus(slow, [BusMessage("news", "", "first", False)])
        write_bus(fast, [BusMessage("news", "", "second", False)])
        since, before = read_bus(fast, "news", "", since)
    since, after = read_bus(fast, "news", "", since)

    assert (before, after, read_bus(fast, "news", "", since)[1]) == (["second"], ["first"], [])


def test_events_are_written_in_batches_without_a_notification(subscribe, connect):
    subscription, listener = subscribe(), connect()
    listener.execute(f"LISTEN {CHANNEL}")

    for message in [bus.pack(number, "news", "", is_urgent=False) for number in range(500)]:
        bus.send_soon(message)

    assert received(subscription, 500) == list(range(500))
    assert CeleryBusMessage.objects.values("transaction_id").distinct().count() < 50
    assert list(listener.notifies(timeout=0)) == []


def test_nothing_is_missed_when_the_connections_break(subscribe, connection, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(bus, "_LINGER", PATIENCE)
        subscription = subscribe()
        bus.send_soon(bus.pack(1, "news", ""))
        received(subscription, 1)

        ended = connection.execute(
            "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity "
            "WHERE application_name = 'pgjobs bus' AND datname = current_database()"
        )
        bus.send_soon(bus.pack(2, "news", ""))

        assert ended.rowcount >= 2
        assert received(subscription, 2) == [1, 2]


def test_with_a_key_messages_are_encrypted_and_unreadable_ones_skipped(
    subscribe, settings, caplog
):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    foreign = bus.pack("secret of another key", "news", "")
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}
    subscription = subscribe()

    bus.send(foreign)
    bus.send(bus.pack("secret", "news", ""))

    assert received(subscription, 1) == ["secret"]
    assert ["secret" in one.payload for one in CeleryBusMessage.objects.all()] == [False, False]
    assert "ENCRYPTION_KEYS" in caplog.text


def test_maintenance_deletes_old_messages(connection):
    write_bus(connection, [BusMessage("news", "", "old", False)] * 3)
    connection.execute("UPDATE pgjobs_celery_bus SET sent_at = sent_at - interval '61 s'")
    write_bus(connection, [BusMessage("news", "", "new", False)])

    reports = [ResultPruner().run_once(connection, batch_size=2) for _ in range(2)]

    assert [report.is_full for report in reports] == [True, False]
    assert CeleryBusMessage.objects.get().payload == "new"


@pytest.mark.django_db
@pytest.mark.parametrize("role", ["producer", "worker", "admin"])
def test_each_role_can_send_events_but_a_producer_no_commands(role):
    names = ("celeryev", "celery.pidbox")

    with acting_as(role):
        write_bus(django_connection, [BusMessage(name, "", "text", True) for name in names])

    own = CeleryBusMessage.objects.values_list("transaction_id", flat=True)[0]
    events, commands = (
        read_bus(django_connection, name, "", f"{own}:{own + 1}:{own}")[1] for name in names
    )
    assert (events, commands) == (["text"], [] if role == "producer" else ["text"])


@pytest.mark.django_db
@pytest.mark.parametrize("role", ["producer", "reader"])
def test_roles_that_may_not_see_arguments_cannot_read_messages(role):
    with acting_as(role), pytest.raises(ProgrammingError, match="denied"), transaction.atomic():
        list(CeleryBusMessage.objects.values("payload"))


def test_a_broadcast_follows_the_transaction_unless_it_is_immediate(app, quiet_bus, monkeypatch):
    monkeypatch.setitem(app.amqp.queues, "everyone", Broadcast("everyone"))

    with app.connection() as broker, transaction.atomic():
        for task in (tasks.keep, tasks.report):
            task.apply_async(queue="everyone", connection=broker)
        transaction.set_rollback(True)

    assert "shop.report" in CeleryBusMessage.objects.get().payload


def test_a_task_that_is_rolled_back_has_no_sent_event(app, quiet_bus):
    with app.events.default_dispatcher() as events:
        for name in ("discarded", "committed"):
            with transaction.atomic():
                events.send("task-sent", uuid=name)
                transaction.set_rollback(name == "discarded")

    wait_until(CeleryBusMessage.objects.filter(payload__contains="uuid").exists, "it is written")
    assert "committed" in CeleryBusMessage.objects.get().payload
