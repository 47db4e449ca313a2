"""The outbox target for RabbitMQ, Redis and Amazon SQS, using kombu."""

from __future__ import annotations

import threading
from collections.abc import Generator, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from time import monotonic
from typing import Any, Final

from amqp.exceptions import NotFound  # type: ignore[import-untyped]
from kombu import Connection, Exchange, Producer, Queue

from ..handler.faults import blame
from ..parsing import Duration
from ..producer.brokers import connect, default_transport_options, disconnect
from ..schema.faults import Fault
from .deadlines import (
    DEFAULT_SECONDS,
    has_time_for,
    note_accepted,
    out_of_time_outcome,
    parse_timeout,
    send_in_turn,
)
from .events import CONTENT_TYPE, Event
from .targets import Target, refusal_error

#: The errors of a broker that works, by the name of their class or by their code in SQS. The
#: classes for SQS can't be imported without boto3, which is optional.
_FAULTS: Final = {
    # RabbitMQ: the queue is forbidden or exclusive, or the message is too large.
    "AccessRefused": Fault.TOPIC,
    "ResourceLocked": Fault.TOPIC,
    "PreconditionFailed": Fault.EVENT,
    # SQS: the queue is unknown or forbidden, or its encryption key can't be used.
    "UndefinedQueueException": Fault.TOPIC,
    "QueueDoesNotExist": Fault.TOPIC,
    "AccessDenied": Fault.TOPIC,
    "KmsAccessDenied": Fault.TOPIC,
    "KmsDisabled": Fault.TOPIC,
    "KmsInvalidKeyUsage": Fault.TOPIC,
    "KmsInvalidState": Fault.TOPIC,
    "KmsNotFound": Fault.TOPIC,
    # SQS: the message is too large, or no queue can have this name.
    "InvalidParameterValue": Fault.EVENT,
}


class MessageQueue(Target):
    """Sends events to queues, or to a RabbitMQ exchange.

    Without an exchange, an event's address is the name of a queue, which is created if it doesn't
    exist. With an exchange, the address is the routing key. An existing queue or exchange is used
    as it is, whatever its type and arguments.

    Args:
        url: The broker, such as ``amqp://user:password@host/``, ``redis://host/0`` or ``sqs://``.
        exchange: The name of an exchange. RabbitMQ only.
        exchange_type: The type of that exchange.
        transport_options: Passed to kombu.
        timeout: Seconds to wait for the broker to confirm an event, including connecting.

    Raises:
        ValueError: An exchange was given for a broker other than RabbitMQ, or the timeout is not
            a positive number.
    """

    def __init__(
        self,
        name: str,
        *,
        url: str,
        exchange: str = "",
        exchange_type: str = "topic",
        transport_options: Mapping[str, Any] | None = None,
        timeout: Duration = DEFAULT_SECONDS,
    ) -> None:
        super().__init__(name)
        if exchange and not url.startswith(("amqp", "pyamqp")):
            # For other brokers kombu emulates routing, and silently drops unroutable messages.
            raise ValueError("EXCHANGE requires RabbitMQ, with a URL that starts with amqp://.")
        self._url = url
        self._exchange = Exchange(exchange, exchange_type) if exchange else None
        self._seconds = parse_timeout(timeout)
        # Leaves time to try another of several URLs.
        self._connect_seconds = self._seconds / 3
        # Longer than the deadline, because it only has to end a thread that was abandoned at the
        # deadline.
        self._reply_seconds = self._seconds + 1
        defaults = default_transport_options(
            connect_seconds=self._connect_seconds, reply_seconds=self._reply_seconds
        )
        self._options = {**defaults, **(transport_options or {})}
        self._local = threading.local()

    def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events one by one, waiting for the broker to confirm each."""
        # Channels aren't thread-safe. One per thread is cheap, as a worker's threads are reused.
        client = getattr(self._local, "client", None) or self._new_client()
        self._local.client = None
        errors = send_in_turn(self._send_each(client, events), len(events), self._seconds)
        # After a timeout, an abandoned thread is still using the client.
        if not any(isinstance(error, TimeoutError) for error in errors):
            self._local.client = client
        return errors

    def _new_client(self) -> _Client:
        connection = Connection(
            self._url, connect_timeout=self._connect_seconds, transport_options=self._options
        )
        return _Client(connection, self._exchange, self._reply_seconds)

    def _send_each(
        self, client: _Client, events: Sequence[Event]
    ) -> Generator[BaseException | None, None, None]:
        for event in events:
            error = client.send(event) if has_time_for(self._seconds) else out_of_time_outcome()
            if error is None:
                note_accepted(event)
            yield error


class _Client:
    """A connection that reopens after an error. It closes when it is garbage collected."""

    def __init__(self, connection: Connection, exchange: Exchange | None, seconds: float) -> None:
        self._connection = connection
        self._exchange = exchange
        self._seconds = seconds
        self._producer: Producer | None = None
        # The names of the queues and exchanges that are known to exist.
        self._existing: set[str] = set()
        # The messages that the broker has returned, because it couldn't route them.
        self._returned: list[object] = []

    def __del__(self) -> None:
        with suppress(Exception):
            self._connection.release()

    def send(self, event: Event) -> Exception | None:
        """Send an event and return its error, if any. Raises if the broker is unreachable."""
        was_open = self._producer is not None
        started = monotonic()
        if not was_open:
            connect(self._connection, reply_seconds=self._seconds)
        try:
            return self._publish(event)
        except Exception as error:
            self._producer = None
            self._existing.clear()
            disconnect(self._connection)
            if not was_open or monotonic() - started >= self._seconds:
                _blame_if_refused(error)
                return error
        # The connection may have dropped, or the queue been deleted, since the last event. This
        # retries only once, because ``was_open`` is False in the next call.
        return self.send(event)

    def _publish(self, event: Event) -> Exception | None:
        if self._producer is None:
            # A message to a queue is unroutable only if the queue was deleted. We want an error
            # then, and py-amqp raises one if it has no callback.
            returned = self._returned
            on_return = (
                None if self._exchange is None else lambda *message: returned.append(message)
            )
            self._producer = Producer(self._connection.default_channel, on_return=on_return)
        self._declare(self._exchange or Queue(event.address))
        self._returned.clear()
        self._producer.publish(
            event.as_json().encode(),
            exchange=self._exchange or "",
            routing_key=event.address,
            content_type=CONTENT_TYPE,
            content_encoding="utf-8",
            message_id=event.uid,
            mandatory=True,
            **(_fifo_properties(event) if event.address.endswith(".fifo") else {}),
        )
        if self._returned:
            return refusal_error(f"No queue is bound to the routing key {event.address!r}.")
        return None

    def _declare(self, entity: Exchange | Queue) -> None:
        """Create a queue or an exchange, unless it exists."""
        if entity.name not in self._existing and not self._exists_in_rabbitmq(entity):
            entity(self._connection.default_channel).declare()
        self._existing.add(entity.name)

    def _exists_in_rabbitmq(self, entity: Exchange | Queue) -> bool:
        # Declare passively: RabbitMQ rejects any other declaration whose arguments differ from
        # those of the existing queue or exchange.
        if self._connection.transport.driver_type != "amqp":
            return False
        # NotFound closes the channel, and py-amqp would reopen it without publisher confirms.
        channel = self._connection.channel()
        try:
            if isinstance(entity, Exchange):
                entity(channel).declare(passive=True)
            else:
                entity(channel).queue_declare(passive=True)
        except NotFound:
            exists = False
        else:
            exists = True
        channel.close()
        return exists


def _blame_if_refused(error: Exception) -> None:
    """Keep the error of one queue or event from counting against the target's breaker."""
    response: dict[str, Any] = getattr(error, "response", None) or {}
    for name in (type(error).__name__, response.get("Error", {}).get("Code")):
        if name in _FAULTS:
            blame(error, _FAULTS[name])


def _fifo_properties(event: Event) -> dict[str, str]:
    """Return the properties that an SQS FIFO queue uses for ordering and deduplication.

    Without them, kombu puts all events in one message group, which only one consumer can read at
    a time.
    """
    unique_id = f"{event.source}/{event.uid}"
    texts = {
        "MessageGroupId": unique_id if event.key is None else event.key,
        "MessageDeduplicationId": unique_id,
    }
    # SQS allows at most 128 ASCII characters, without spaces.
    return {name: sha256(text.encode()).hexdigest() for name, text in texts.items()}
