"""Message queues: RabbitMQ, Redis and Amazon SQS, by kombu."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from hashlib import sha256
from typing import Any, Final

from kombu import Connection, Exchange, Producer, Queue

from ..exceptions import EventRefused
from .events import CONTENT_TYPE, Event
from .targets import Target

#: For a connection, and for the confirmation of an event.
_PATIENCE_SECONDS: Final = 15


class MessageQueue(Target):
    """Puts events into queues, or into an exchange of RabbitMQ.

    Without an exchange the address of an event is the name of a queue, which is made if it does
    not exist. With one it is the routing key.

    Args:
        name: in ``PGJOBS["OUTBOX"]``.
        url: such as ``amqp://user:password@host/``, ``redis://host/0`` or ``sqs://``.
        exchange: its name; of RabbitMQ only.
        exchange_type: how it routes.
        transport_options: of kombu.

    Raises:
        ValueError: an exchange of another system.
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
            # Elsewhere kombu routes by itself, and drops what no queue takes.
            raise ValueError("EXCHANGE is for RabbitMQ, whose URL begins with amqp://.")
        self._url = url
        self._exchange = Exchange(exchange, exchange_type) if exchange else None
        self._options = {"confirm_publish": True, **(transport_options or {})}
        self._of_thread = threading.local()

    def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events one after the other, and wait for the confirmation of each."""
        errors: list[BaseException | None] = []
        for event in events:
            try:
                client = self._client()
            except Exception as error:
                # It would take as long with each of the others.
                return errors + [error] * (len(events) - len(errors))
            try:
                errors.append(client.send(event))
            except Exception as error:
                self._of_thread.client = None
                errors.append(error)
        return errors

    def _client(self) -> _Client:
        # Channels are not thread-safe, and the threads of a worker live as long as it does.
        client = getattr(self._of_thread, "client", None)
        if client is None:
            connection = Connection(
                self._url, connect_timeout=_PATIENCE_SECONDS, transport_options=self._options
            )
            client = self._of_thread.client = _Client(connection, self._exchange)
        return client


class _Client:
    """A connection of one thread, closed with the last reference to it."""

    def __init__(self, connection: Connection, exchange: Exchange | None) -> None:
        self._connection = connection
        self._exchange = exchange
        self._returned: list[object] = []
        connection.connect()
        # Only a routing key can lead nowhere.
        notice = None if exchange is None else lambda *message: self._returned.append(message)
        self._producer = Producer(connection, on_return=notice)

    def __del__(self) -> None:
        self._connection.release()

    def send(self, event: Event) -> BaseException | None:
        """Send an event; return an error if no queue takes it."""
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
            # The connection may have gone while nothing was sent.
            retry=True,
            retry_policy={"max_retries": 1, "interval_start": 0},
            timeout=_PATIENCE_SECONDS,
            confirm_timeout=_PATIENCE_SECONDS,
            **(_fifo_properties(event) if event.address.endswith(".fifo") else {}),
        )
        if self._returned:
            return EventRefused(f"No queue takes events with the routing key {event.address!r}.")
        return None


def _fifo_properties(event: Event) -> dict[str, str]:
    """Return by what a FIFO queue of SQS keeps the order and drops doubles.

    Without them kombu puts all events into one group, which one consumer at a time can read.
    """
    own = f"{event.source}/{event.id}"
    texts = {
        "MessageGroupId": own if event.key is None else event.key,
        "MessageDeduplicationId": own,
    }
    # SQS takes at most 128 characters, of ASCII and without spaces.
    return {name: sha256(text.encode()).hexdigest() for name, text in texts.items()}
