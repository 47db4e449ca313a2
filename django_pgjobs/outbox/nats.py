"""The outbox target for NATS JetStream, using nats-py.

A *subject* is NATS's word for a topic. To *blame* an error on an event or a subject records that
the server itself works, so that the error doesn't count against the target's circuit breaker.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import nats
from nats.aio.client import Client
from nats.js.errors import APIError, NoStreamResponseError, NotFoundError

from ..handler.faults import blame
from ..parsing import Duration
from ..schema.faults import Fault
from .deadlines import DEFAULT_SECONDS, deadline, parse_timeout, send_concurrently
from .events import CONTENT_TYPE, Event
from .targets import AsyncTarget, PerLoop, refusal_error

#: Automatic reconnects would hide an outage, and send() reconnects when it needs to. The limits
#: are for the first connection, which nats-py would otherwise try for two minutes.
_NO_RECONNECTS: Final = {
    "allow_reconnect": False,
    "max_reconnect_attempts": 1,
    "reconnect_time_wait": 0.1,
}

#: A send to a subject without a stream gets no response, or times out if the subject has a plain
#: subscriber. The same happens if the stream has no leader, which is an outage.
_AMBIGUOUS: Final = (NoStreamResponseError, TimeoutError)

#: How long a server may take to name a subject's stream, before it counts as down.
_LOOKUP_SECONDS: Final = 5

#: JetStream's error code for a message above the stream's ``max_msg_size``.
_TOO_LARGE: Final = 10054


class JetStream(AsyncTarget):
    """Sends events to NATS subjects, which must be bound to a stream.

    The server drops duplicates that arrive within the stream's ``duplicate_window``.

    Args:
        servers: A URL such as ``nats://nats-1:4222``, or a list of URLs.
        timeout: Seconds to wait for a connection, and for an event to be acknowledged.
        **options: Passed to ``nats.connect``.
    """

    def __init__(
        self,
        name: str,
        *,
        servers: str | list[str],
        timeout: Duration = DEFAULT_SECONDS,
        **options: Any,
    ) -> None:
        super().__init__(name)
        self._seconds = parse_timeout(timeout)
        defaults = {} if options.get("allow_reconnect") else _NO_RECONNECTS
        self._options: dict[str, Any] = {"servers": servers, **defaults, **options}
        self._clients = PerLoop(self._lifespan)

    async def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events concurrently, and wait until the stream has stored them."""
        client = await self._clients.get()
        if client.is_closed:
            await self._clients.discard(client)
            client = await self._clients.get()
        errors = await send_concurrently(partial(self._send, client), events, self._seconds)
        await self._blame_subjects(client, events, errors)
        have_all_failed = None not in errors
        if have_all_failed and any(isinstance(error, TimeoutError) for error in errors):
            # The connection may be dead, which the client's pings take minutes to detect.
            await self._clients.discard(client)
        return errors

    async def _blame_subjects(
        self, client: Client, events: Sequence[Event], errors: Sequence[BaseException | None]
    ) -> None:
        """Keep the errors of one subject or event from counting against the target's breaker."""
        unclear: dict[str, list[BaseException]] = {}
        for event, error in zip(events, errors, strict=True):
            if isinstance(error, APIError) and error.err_code == _TOO_LARGE:
                blame(error, Fault.EVENT)
            elif isinstance(error, _AMBIGUOUS):
                unclear.setdefault(event.address, []).append(error)
        answers = await asyncio.gather(*(self._lacks_stream(client, name) for name in unclear))
        for failures, lacks_stream in zip(unclear.values(), answers, strict=True):
            if lacks_stream:
                for error in failures:
                    blame(error, Fault.TOPIC)

    async def _lacks_stream(self, client: Client, subject: str) -> bool:
        """Return whether the server confirms that no stream is bound to a subject."""
        streams = client.jetstream(timeout=min(self._seconds, _LOOKUP_SECONDS))
        try:
            await streams.find_stream_name_by_subject(subject)
        except Exception as error:
            # Any other error confirms nothing, and must not replace the events' own errors.
            return isinstance(error, NotFoundError)
        return False

    async def _lifespan(self) -> AsyncGenerator[Client, None]:
        client: Client = nats.NATS()  # type: ignore[attr-defined]
        try:
            async with deadline(self._seconds):
                await client.connect(**self._options)
            yield client
        finally:
            # A failed connect() leaves its socket open. An error here would hide the cause.
            with suppress(Exception):
                # Not deadline(): a loop that is shutting down can't start an async generator.
                async with asyncio.timeout(self._seconds):
                    await client.close()

    async def _send(self, client: Client, event: Event) -> None:
        body = event.as_json().encode()
        headers = {"Nats-Msg-Id": f"{event.source}/{event.uid}", "Content-Type": CONTENT_TYPE}
        # nats-py checks the size without headers. The server counts them, and disconnects.
        if (size := len(body) + _header_bytes(headers)) > client.max_payload:
            raise refusal_error(
                f"The event has {size} bytes, but NATS's max_payload is {client.max_payload}."
            )
        await client.jetstream().publish(
            event.address, body, timeout=self._seconds, headers=headers
        )


def _header_bytes(headers: dict[str, str]) -> int:
    lines = ["NATS/1.0", *(f"{name}: {value}" for name, value in headers.items()), ""]
    return sum(len(f"{line}\r\n".encode()) for line in lines)
