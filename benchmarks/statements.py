"""A proxy that counts the statements of any driver."""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress

from tests.chaos.proxy import Link

from .distance.proxy import Distance


class StatementCounter(Distance):
    """Counts the statements that a local server without TLS completes, including ``BEGIN``."""

    def __init__(self, server_url: str) -> None:
        super().__init__(server_url, 0.0)
        self.statements = 0
        self.bytes_read = 0

    async def _pass(
        self,
        link: Link,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        *,
        is_answer: bool,
    ) -> None:
        if not is_answer:
            await super()._pass(link, reader, writer, is_answer=False)
            return
        with closing(writer), suppress(asyncio.IncompleteReadError):
            # The server declines each kind of encryption with a single byte.
            while (kind := await reader.readexactly(1)) == b"N":
                writer.write(kind)
            while True:
                size = await reader.readexactly(4)
                writer.write(kind + size + await reader.readexactly(int.from_bytes(size) - 4))
                # CommandComplete, or PortalSuspended if the driver fetches only the first row.
                self.statements += kind in {b"C", b"s"}
                self.bytes_read += len(kind) + int.from_bytes(size)
                kind = await reader.readexactly(1)
