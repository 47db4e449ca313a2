"""The outbox target for Apache Kafka, using aiokafka."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence
from typing import Any

from aiokafka import AIOKafkaProducer

from .events import CONTENT_TYPE, Event
from .targets import AsyncTarget, PerLoop


class Kafka(AsyncTarget):
    """Sends events to Kafka topics. Events with the same key go to the same partition.

    Args:
        servers: The bootstrap servers, such as ``kafka-1:9092,kafka-2:9092``.
        **options: Passed to ``aiokafka.AIOKafkaProducer``.
    """

    def __init__(self, name: str, *, servers: str | Sequence[str], **options: Any) -> None:
        super().__init__(name)
        self._options = {
            "bootstrap_servers": servers,
            "acks": "all",
            "enable_idempotence": True,
            **options,
        }
        self._producers = PerLoop(self._lifespan)

    async def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events concurrently, and wait until all in-sync replicas have them."""
        producer = await self._producers.get()
        outcomes = await asyncio.gather(
            *(self._send(producer, event) for event in events), return_exceptions=True
        )
        return [one if isinstance(one, BaseException) else None for one in outcomes]

    async def _lifespan(self) -> AsyncGenerator[AIOKafkaProducer, None]:
        producer = AIOKafkaProducer(**self._options)
        try:
            await producer.start()
            yield producer
        finally:
            await producer.stop()

    async def _send(self, producer: AIOKafkaProducer, event: Event) -> None:
        await producer.send_and_wait(
            event.address,
            event.as_json().encode(),
            key=None if event.key is None else event.key.encode(),
            headers=[("content-type", CONTENT_TYPE.encode()), ("ce_id", event.id.encode())],
        )
