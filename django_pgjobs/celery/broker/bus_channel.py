"""The part of kombu's channel for commands, replies, events and Broadcast tasks.

These messages aren't jobs. They travel on the *bus*, a table of short-lived rows that every
current subscriber reads (see bus.py). kombu is Celery's messaging library. It sends remote control
commands and their replies through exchanges whose names end in ``.pidbox``, and matches a reply to
its command by the header ``ticket``.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from queue import Empty
from typing import Any, Final

from celery import current_app
from django.core.exceptions import ImproperlyConfigured
from kombu import serialization
from kombu.transport import virtual
from kombu.transport.virtual.exchange import TopicExchange

from ...store.celery.bus import BusMessage
from ..bookkeeping import joined_connection, joins_transaction
from ..connections import (
    ONE_RETRY,
    call_blocking,
    call_retrying,
    closing_new_connections,
    is_in_test,
)
from ..internals import CLIENT
from ..loading import find_app
from . import bus, control
from .options import TransportOptions

#: The replies to commands, by queue. kombu starts to consume them only after it has sent the
#: command, and on another channel.
_awaited_replies: Final[dict[str, bus.Subscription]] = {}


class _TopicExchange(TopicExchange):  # type: ignore[misc]
    """As in RabbitMQ, ``*`` matches one word, and ``#`` any number. kombu's ``#`` needs a word."""

    def key_to_pattern(self, rkey: str) -> str:
        """Return a binding as a regular expression, which Python and PostgreSQL read alike."""
        pattern = ""
        separator = ""
        for word in rkey.split("."):
            if word == "#":
                pattern += r"(?:\..*)?" if separator else r"(?:.*\.)?"
            else:
                pattern += separator + ("[^.]*" if word == "*" else re.escape(word))
                separator = r"\."
        if not separator:
            # Every word is "#".
            return ".*"
        # A word may be empty, but the empty key has no word.
        return f"^(?=.){pattern}$" if rkey else "^$"


class BusChannel(virtual.Channel):  # type: ignore[misc]
    """Publishes to the bus and consumes from it. Its transport's ``wake`` announces messages."""

    # kombu's JSON carries bytes, so base64 would only make the rows larger.
    body_encoding = "utf-8"
    exchange_types = virtual.Channel.exchange_types | {"topic": _TopicExchange}

    def __init__(self, connection: Any, **kwargs: Any) -> None:
        CLIENT.require()
        super().__init__(connection, **kwargs)
        # ``celery migrate`` connects without the app's options, which could reverse priorities.
        options = connection.client.transport_options or current_app.conf.broker_transport_options
        self._options = TransportOptions.parse(options or {})
        self._subscriptions: dict[str, bus.Subscription] = {}
        self._has_declared_queues = False

    def declare_app_queues(self) -> None:
        """Declare the app's queues and their bindings, which a broker would remember."""
        if not self._has_declared_queues and (app := find_app()) is not None:
            for queue in list(app.amqp.queues.values()):
                queue(self).declare()
            self._has_declared_queues = True

    def is_bus_exchange(self, exchange: str) -> bool:
        """Return whether an exchange's messages go to all current receivers, and aren't jobs."""
        if not exchange:
            return False
        if exchange.endswith(".pidbox") or _is_for_events(exchange):
            return True
        self.declare_app_queues()
        return bool(self.state.exchanges.get(exchange, {}).get("type") == "fanout")

    def is_bus_queue(self, queue: str) -> bool:
        """Return whether a queue is bound to such an exchange."""
        bindings = list(self.state.queue_bindings(queue))
        return any(self.is_bus_exchange(binding.exchange) for binding in bindings)

    @property
    def has_all_replies(self) -> bool:
        """Whether this channel consumes a command's replies, and no further one can arrive.

        If no Celery worker gets the command, ``_handle_command`` builds all replies itself, and
        never opens their subscription.
        """
        return any(not subscription.is_open for subscription in self._subscriptions.values())

    def basic_publish(
        self, message: dict[str, Any], exchange: str, routing_key: str, **kwargs: Any
    ) -> None:
        """Publish a message to an exchange of the bus."""
        self._inplace_augment_message(message, exchange, routing_key)
        # Events get no notification, because NOTIFY serializes commits. Receivers poll for them.
        is_event = _is_for_events(exchange)
        packed = bus.pack(message, exchange, routing_key, is_urgent=not is_event)
        send = partial(call_blocking, partial(bus.send, packed))
        # Choose when to send. The event "task.sent" waits for the commit of its task. Other events
        # and replies go out with the next batch. A command is handled at once. What remains is a
        # Broadcast task, which waits for the commit unless it is in ``immediate_tasks``.
        if is_event and routing_key == "task.sent":
            _after_commit(partial(bus.send_soon, packed))
        elif is_event or "ticket" in message["headers"]:
            bus.send_soon(packed)
        elif exchange.endswith(".pidbox"):
            self._handle_command(self.Message(message, channel=self), packed)
        elif self._options.is_immediate(message["headers"].get("task", "")):
            send()
        else:
            _after_commit(send)

    def _handle_command(self, message: Any, packed: BusMessage) -> None:
        """Answer a command for our own workers, and broadcast it if Celery's are running.

        ``pgjobs_worker`` doesn't read the bus, so this process builds its replies from the tables.
        They are put into the same inbox that receives the replies of Celery's workers.
        """
        message.accept = {message.content_type}
        command = message.decode()
        answer = call_blocking(partial(_carry_out, command))
        if (reply_to := command.get("reply_to")) is None:
            if answer.is_for_celery:
                send = _send_revoke if _is_plain_revoke(command) else bus.send
                call_blocking(partial(send, packed))
            return
        replies = bus.Subscription(reply_to["exchange"], re.escape(reply_to["routing_key"]))
        replies.inbox.extend(self._build_reply(message, body) for body in answer.replies)
        if answer.waiting:
            replies.amend = partial(self._add_waiting, message, answer)
        if answer.is_for_celery:
            try:
                call_blocking(replies.open)
                call_blocking(partial(bus.send, packed))
            except BaseException:
                replies.close()
                raise
        _awaited_replies["{routing_key}.{exchange}".format(**reply_to)] = replies

    def _build_reply(self, command: Any, body: dict[str, Any]) -> dict[str, Any]:
        """Return the raw kombu message with which a worker would reply ``body`` to a command."""
        serializer = serialization.registry.type_to_name[command.content_type]
        content_type, encoding, data = serialization.dumps(body, serializer)
        headers = {"ticket": command.payload["ticket"]}
        raw: dict[str, Any] = self.prepare_message(data, 0, content_type, encoding, headers)
        self._inplace_augment_message(raw, **command.payload["reply_to"])
        return raw

    def _add_waiting(self, command: Any, answer: control.Answer, raw: Any) -> Any:
        """Add the waiting tasks to a Celery worker's reply, if it answers this command."""
        if raw["headers"].get("ticket") != command.payload["ticket"]:
            return raw
        reply = self.Message(raw, channel=self, accept=command.accept).decode()
        return self._build_reply(
            command, {node: answer.add_waiting(reply[node]) for node in reply}
        )

    def basic_consume(self, queue: str, *args: Any, **kwargs: Any) -> Any:
        """Start a consumer. From the bus, it gets the messages that are published from now on."""
        if self.is_bus_queue(queue) and queue not in self._subscriptions:
            awaited = _awaited_replies.pop(queue, None)
            self._subscriptions[queue] = awaited or self._subscribe(queue)
            self._subscriptions[queue].wake = self.connection.wake
            self.connection.wake()
        return super().basic_consume(queue, *args, **kwargs)

    def _subscribe(self, queue: str) -> bus.Subscription:
        """Open a subscription to the exchange that a queue is bound to."""
        (exchange, key, _), *other_bindings = self.state.queue_bindings(queue)
        if other_bindings:
            raise ImproperlyConfigured(
                f"The broadcast queue {queue!r} must have only one binding."
            )
        # Only a topic exchange has a pattern.
        _, pattern, _ = self.typeof(exchange).prepare_bind(queue, exchange, key, None)
        is_urgent = not _is_for_events(exchange)
        subscription = bus.Subscription(exchange, pattern or "", is_urgent=is_urgent)
        call_blocking(subscription.open)
        return subscription

    def basic_cancel(self, consumer_tag: str) -> None:
        """Stop a consumer."""
        if subscription := self._subscriptions.pop(self._tag_to_queue.get(consumer_tag), None):
            subscription.close()
        super().basic_cancel(consumer_tag)

    def deliver_bus(self) -> bool:
        """Pass one received message to its consumer, and return whether there was one."""
        for queue, subscription in self._subscriptions.items():
            if subscription.inbox:
                self.connection.on_message_ready(self, self._get(queue), queue)
                return True
        return False

    # kombu calls these in its virtual transports.

    def _get(self, queue: str, timeout: float | None = None) -> dict[str, Any]:
        if (subscription := self._subscriptions.get(queue)) is None or not subscription.inbox:
            raise Empty
        return subscription.inbox.popleft()

    def _put(self, queue: str, message: dict[str, Any], **kwargs: Any) -> None:
        """Take back a Broadcast task that was rejected."""
        if subscription := self._subscriptions.get(queue):
            subscription.inbox.append(message)
            subscription.wake()

    def _delete(self, queue: str, exchange: str, *binding: Any, **kwargs: Any) -> None:
        table = self.get_table(exchange)
        table[:] = [entry for entry in table if entry != binding]


def _carry_out(command: dict[str, Any]) -> control.Answer:
    # A starting Celery worker sends "hello" from its main thread, which has no other use for a
    # database connection. So close the connection afterward.
    with closing_new_connections() if command["method"] == "hello" else nullcontext():
        return call_retrying(lambda: control.carry_out(command), ONE_RETRY)


def _is_for_events(exchange: str) -> bool:
    return bool(exchange == (find_app() or current_app).conf.event_exchange)


def _is_plain_revoke(command: dict[str, Any]) -> bool:
    """Return whether a command revokes tasks without terminating the running ones."""
    is_revoke = command["method"] in {"revoke", "revoke_by_stamped_headers"}
    return is_revoke and not (command.get("arguments") or {}).get("terminate")


def _send_revoke(message: BusMessage) -> None:
    """Send a revoke in the caller's transaction, or workers would obey it after a rollback.

    A transaction on another shard sends nothing. Workers read its table before they start a task.
    """
    if (connection := joined_connection(bus.bus_settings().database)) is not None:
        bus.send_with(connection, message)
    elif not joins_transaction():
        bus.send(message)


def _after_commit(send: Callable[[], None]) -> None:
    """Call ``send`` once the caller's transaction, if any, commits. A test's never commits."""
    connection = joined_connection(bus.bus_settings().database)
    if connection is None or not connection.in_atomic_block:
        send()
    elif not is_in_test(connection):
        connection.on_commit(send)
