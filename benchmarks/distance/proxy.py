"""A proxy that puts a local server at a distance, and counts the round trips to it."""

from __future__ import annotations

import asyncio
from collections import deque
from selectors import SelectSelector
from time import time
from typing import Final
from urllib.parse import urlsplit

from tests.chaos.proxy import Link, Proxy

_CHUNK: Final = 1 << 16


class Distance(Proxy):
    """Delays all that clients send by ``seconds``, without limiting the bandwidth.

    Attributes:
        trips: the time of each round trip. One starts when a client sends something after an
            answer, so a pipeline counts once, whichever driver sends it.
    """

    def __init__(self, server_url: str, seconds: float) -> None:
        super().__init__(urlsplit(server_url).port or 5432)
        self._seconds = seconds
        self._unanswered: set[Link] = set()
        self.trips: list[float] = []

    def url_for(self, url: str) -> str:
        """Return the URL that reaches the same database through the proxy."""
        parts = urlsplit(url)
        host = parts.netloc.removesuffix(f":{parts.port}")
        return parts._replace(netloc=f"{host}:{self.port}").geturl()

    def _new_loop(self) -> asyncio.AbstractEventLoop:
        # epoll rounds every wait up to whole milliseconds.
        return asyncio.SelectorEventLoop(SelectSelector())

    async def _pass(
        self,
        link: Link,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        *,
        is_answer: bool,
    ) -> None:
        # Timers with the same deadline fire in any order.
        delayed = deque[bytes]()
        try:
            while data := await reader.read(_CHUNK):
                if is_answer:
                    self._unanswered.discard(link)
                    writer.write(data)
                    continue
                if link not in self._unanswered:
                    self._unanswered.add(link)
                    self.trips.append(time())
                delayed.append(data)
                self._loop.call_later(self._seconds, lambda: writer.write(delayed.popleft()))
            await asyncio.sleep(self._seconds)
        finally:
            self._unanswered.discard(link)
            writer.close()
