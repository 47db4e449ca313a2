"""The outbox target for RabbitMQ, Redis and Amazon SQS, using kombu."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from hashlib import sha256
from typing import Any, Final

from kombu import Connection, Exchange, Producer, Queue

from ..exceptions import EventRefused
from .events import CONTENT_TYPE, Event
from .targets import Target

#: How long to wait for a connection, and for the broker to confirm an event.
_TIMEOUT_SECONDS: Final = 15


class MessageQueue(Target):
    """Sends events to queues, or to a RabbitMQ exchange.

    Without an exchange, an event's address is the name of a queue, which is created if it doesn't
    exist. With an exchange, the address is the routing key.

    Args:
        url: The broker, such as ``amqp://user:password@host/``, ``redis://host/0`` or ``sqs://``.
        exchange: The name of an exchange. RabbitMQ only.
        exchange_type: The type of that exchange.
        transport_options: Passed to kombu.

    Raises:
        ValueError: An exchange was given for a broker other than RabbitMQ.
    """

    def __init__(
        self,
        name: str,
        *,
        url: str,
        exchange: str = "",
        exchange_type: str = "topic",
        transport_options: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(name)
        if exchange and not url.startswith(("amqp", "pyamqp")):
            # For other brokers kombu emulates routing, and silently drops unroutable messages.
            raise ValueError("EXCHANGE requires RabbitMQ, with a URL that starts with amqp://.")
        self._url = url
        self._exchange = Exchange(exchange, exchange_type) if exchange else None
        self._options = {"confirm_publish": True, **(transport_options or {})}
        self._local = threading.local()

    def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events one by one, waiting for the broker to confirm each."""
        errors: list[BaseException | None] = []
        for event in events:
            try:
                client = self._client()
            except Exception as error:
                # Fail the rest too, instead of waiting for a connection timeout for each.
                return errors + [error] * (len(events) - len(errors))
            try:
                errors.append(client.send(event))
            except Exception as error:
                self._local.client = None
                errors.append(error)
        return errors

    def _client(self) -> _Client:
        # Channels aren't thread-safe. One per thread is cheap, as a worker's threads are reused.
        client = getattr(self._local, "client", None)
        if client is None:
            connection = Connection(
                self._url, connect_timeout=_TIMEOUT_SECONDS, transport_options=self._options
            )
            client = self._local.client = _Client(connection, self._exchange)
        return client


class _Client:
    """One thread's connection. It closes when it is garbage collected."""

    def __init__(self, connection: Connection, exchange: Exchange | None) -> None:
        self._connection = connection
        self._exchange = exchange
        self._returned: list[object] = []
        connection.connect()
        # Only a message to an exchange can be unroutable.
        notice = None if exchange is None else lambda *message: self._returned.append(message)
        self._producer = Producer(connection, on_return=notice)

    def __del__(self) -> None:
        self._connection.release()

    def send(self, event: Event) -> BaseException | None:
        """Send an event. Return an error if it wasn't routed to any queue."""
        self._returned.clear()
        self._producer.publish(
            event.as_json().encode(),
            exchange=self._exchange or "",
            routing_key=event.address,
            declare=[self._exchange or Queue(event.address)],
            content_type=CONTENT_TYPE,
            content_encoding="utf-8",
            message_id=event.id,
            mandatory=True,
            # The connection may have dropped while it was idle.
            retry=True,
            retry_policy={"max_retries": 1, "interval_start": 0},
            timeout=_TIMEOUT_SECONDS,
            confirm_timeout=_TIMEOUT_SECONDS,
            **(_fifo_properties(event) if event.address.endswith(".fifo") else {}),
        )
        if self._returned:
            return EventRefused(f"No queue is bound to the routing key {event.address!r}.")
        return None


def _fifo_properties(event: Event) -> dict[str, str]:
    """Return the properties that an SQS FIFO queue uses for ordering and deduplication.

    Without them, kombu puts all events in one message group, which only one consumer can read at
    a time.
    """
    own = f"{event.source}/{event.id}"
    texts = {
        "MessageGroupId": own if event.key is None else event.key,
        "MessageDeduplicationId": own,
    }
    # SQS allows at most 128 ASCII characters, without spaces.
    return {name: sha256(text.encode()).hexdigest() for name, text in texts.items()}
