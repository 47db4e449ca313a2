"""The outbox target for NATS JetStream, using nats-py."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence
from typing import Any, Final

import nats
from nats.aio.client import Client

from .events import CONTENT_TYPE, Event
from .targets import AsyncTarget, PerLoop

#: How long to wait for the server to acknowledge an event.
_TIMEOUT_SECONDS: Final = 15


class JetStream(AsyncTarget):
    """Sends events to NATS subjects, which must be bound to a stream.

    The server drops duplicates that arrive within the stream's ``duplicate_window``.

    Args:
        servers: A URL such as ``nats://nats-1:4222``, or a list of URLs.
        **options: Passed to ``nats.connect``.
    """

    def __init__(self, name: str, *, servers: str | list[str], **options: Any) -> None:
        super().__init__(name)
        # Automatic reconnects would hide an outage. send() reconnects when it needs to.
        self._options = {"servers": servers, "allow_reconnect": False, **options}
        self._clients = PerLoop(self._lifespan)

    async def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events concurrently, and wait until the stream has stored them."""
        client = await self._clients.get()
        if client.is_closed:
            await self._clients.close()
            client = await self._clients.get()
        outcomes = await asyncio.gather(
            *(self._send(client, event) for event in events), return_exceptions=True
        )
        return [one if isinstance(one, BaseException) else None for one in outcomes]

    async def _lifespan(self) -> AsyncGenerator[Client, None]:
        async with await nats.connect(**self._options) as client:
            yield client

    async def _send(self, client: Client, event: Event) -> None:
        await client.jetstream().publish(
            event.address,
            event.as_json().encode(),
            timeout=_TIMEOUT_SECONDS,
            headers={
                "Nats-Msg-Id": f"{event.source}/{event.id}",
                "Content-Type": CONTENT_TYPE,
            },
        )
