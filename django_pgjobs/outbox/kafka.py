"""The outbox target for Apache Kafka, using aiokafka.

A *producer* here is Kafka's client. To *blame* an error on an event or a topic records that the
cluster itself works, so that the error doesn't count against the target's circuit breaker.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence
from functools import partial
from typing import Any, Final

from aiokafka import AIOKafkaProducer
from aiokafka.errors import (
    CorruptRecordException,
    InvalidTopicError,
    KafkaError,
    KafkaTimeoutError,
    MessageSizeTooLargeError,
    RecordListTooLargeError,
    TopicAuthorizationFailedError,
    UnknownTopicOrPartitionError,
)

from ..adapters import Assumption
from ..handler.faults import blame, find_fault
from ..parsing import Duration
from ..schema.faults import Fault
from .deadlines import DEFAULT_SECONDS, deadline, parse_timeout, send_concurrently
from .events import CONTENT_TYPE, Event
from .targets import AsyncTarget, PerLoop

#: How long a producer that is being closed may take to send what it still has.
_FLUSH_SECONDS: Final = 1

#: How long a cluster may take to list its topics, before it counts as down.
_LISTING_SECONDS: Final = 5

#: The errors that are about one event or its address.
_REFUSALS: Final = (
    CorruptRecordException,
    InvalidTopicError,
    MessageSizeTooLargeError,
    RecordListTooLargeError,
)

#: aiokafka raises these both for a missing topic and for a cluster that is down.
_AMBIGUOUS: Final = (UnknownTopicOrPartitionError, KafkaTimeoutError, TimeoutError)


class Kafka(AsyncTarget):
    """Sends events to Kafka topics. Events with the same key go to the same partition.

    Args:
        servers: The bootstrap servers, such as ``kafka-1:9092,kafka-2:9092``.
        timeout: Seconds to wait for a connection, and for an event to be acknowledged.
        **options: Passed to ``aiokafka.AIOKafkaProducer``.
    """

    def __init__(
        self,
        name: str,
        *,
        servers: str | Sequence[str],
        timeout: Duration = DEFAULT_SECONDS,
        **options: Any,
    ) -> None:
        super().__init__(name)
        PRODUCER_STOP.require()
        self._seconds = parse_timeout(timeout)
        self._options = {
            "bootstrap_servers": servers,
            "acks": "all",
            "enable_idempotence": True,
            # Below the deadline, so that aiokafka can try another server or name the cause.
            "request_timeout_ms": int(self._seconds * 1000 * 2 / 3),
            **options,
        }
        self._producers = PerLoop(self._lifespan)

    async def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events concurrently, and wait until all in-sync replicas have them."""
        producer = await self._producers.get()
        # The ids of the events that have joined a batch of the producer, and aren't confirmed.
        unacknowledged: set[str] = set()
        send = partial(self._send, producer, unacknowledged)
        errors = await send_concurrently(send, events, self._seconds)
        await self._blame_topics(events, errors)
        # A failed batch leaves a gap in an idempotent producer's sequence numbers, after which
        # the broker rejects everything that it sends to that partition. An event that was refused
        # before it joined a batch leaves no gap, so other chunks can keep using the producer.
        if unacknowledged or any(error and find_fault(error) is None for error in errors):
            await self._producers.discard(producer)
        return errors

    async def _blame_topics(
        self, events: Sequence[Event], errors: Sequence[BaseException | None]
    ) -> None:
        """Keep the errors of one topic or event from counting against the target's breaker."""
        is_unclear = any(isinstance(error, _AMBIGUOUS) for error in errors)
        topics = await self._list_topics() if is_unclear else None
        for event, error in zip(events, errors, strict=True):
            is_missing = topics is not None and event.address not in topics
            if isinstance(error, _REFUSALS):
                blame(error, Fault.EVENT)
            elif error and (is_missing or isinstance(error, TopicAuthorizationFailedError)):
                blame(error, Fault.TOPIC)

    async def _list_topics(self) -> set[str] | None:
        """Return the cluster's topics, or None if it doesn't respond."""
        try:
            async with asyncio.timeout(min(self._seconds, _LISTING_SECONDS)):
                producer = await self._producers.get()
                cluster = await producer.client.fetch_all_metadata()
        except (KafkaError, OSError):
            return None
        return set(cluster.topics())

    async def _lifespan(self) -> AsyncGenerator[AIOKafkaProducer, None]:
        producer = AIOKafkaProducer(**self._options)
        try:
            async with deadline(self._seconds):
                await producer.start()
            yield producer
        finally:
            await _stop(producer)

    async def _send(
        self, producer: AIOKafkaProducer, unacknowledged: set[str], event: Event
    ) -> None:
        acknowledgment = await producer.send(
            event.address,
            event.as_json().encode(),
            key=None if event.key is None else event.key.encode(),
            headers=[("content-type", CONTENT_TYPE.encode()), ("ce_id", event.id.encode())],
        )
        unacknowledged.add(event.id)
        await acknowledgment
        unacknowledged.discard(event.id)


async def _stop(producer: AIOKafkaProducer) -> None:
    """Stop a producer, even if it can't send its remaining batches."""
    stopping = asyncio.ensure_future(producer.stop())
    await asyncio.wait([stopping], timeout=_FLUSH_SECONDS)
    # An idempotent producer retries forever, stop() waits for that, and no public method ends it.
    sender = producer._sender.sender_task
    if not stopping.done() and sender is not None:
        sender.cancel()
        await producer.client.close()
        await asyncio.wait([sender])
        producer._message_accumulator.fail_all(KafkaTimeoutError())
    await stopping


async def _probe_stop() -> bool:
    # A producer connects only when it is started, so this contacts no server.
    producer = AIOKafkaProducer()
    await _stop(producer)
    return callable(producer._message_accumulator.fail_all)


PRODUCER_STOP: Final = Assumption(
    "aiokafka", "a failed producer could not be stopped", _probe_stop
)
