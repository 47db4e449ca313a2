"""PostgreSQL's wire protocol, as far as needed to name requests and to replace responses.

See https://www.postgresql.org/docs/current/protocol-message-formats.html
"""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass, field
from functools import lru_cache

from tests.chaos.proxy import Link

_NAME = re.compile(r"/\* pgjobs (\w+) \*/")
_COMMENT = re.compile(r"/\*.*?\*/", re.DOTALL)
_WRITE = re.compile(
    r"\b(INSERT|UPDATE|DELETE|CREATE|ALTER|DROP|setval|nextval|pgjobs_insert_\w+)\b"
)
_WORD = re.compile(r"\b[A-Za-z][A-Za-z_]*\b")
_TABLE = re.compile(r'(?:FROM|INTO|UPDATE) "(\w+)"')


def message(kind, body):
    """Return a message with its header."""
    return kind + (len(body) + 4).to_bytes(4) + body


def query(text):
    """Return a Query message."""
    return message(b"Q", f"{text}\0".encode())


def last_words(severity, sqlstate, text):
    """Return the ErrorResponse with which a server closes a connection."""
    return message(b"E", f"S{severity}\0V{severity}\0C{sqlstate}\0M{text}\0\0".encode())


def has_error(response):
    """Return whether a response has an ErrorResponse."""
    return any(one.startswith(b"E") for one in response)


def has_rows(response):
    """Return whether a statement found something. An empty poll's row starts with null or 0."""
    for row in (one for one in response if one.startswith(b"D")):
        length = int.from_bytes(row[7:11], signed=True)
        if row[11 : 11 + length].strip(b"0\0"):
            return True
    return False


async def read_message(reader, *, header=5):
    """Read one message. Only the header of the startup message is shorter."""
    start = await reader.readexactly(header)
    return start + await reader.readexactly(int.from_bytes(start[-4:]) - 4)


@lru_cache(maxsize=1_000)
def describe(statement):
    """Return a statement's name, or else its first words, and whether it writes."""
    text = statement.decode()
    if named := _NAME.search(text):
        # Timing decides which of the two claim statements finds a job, so they count as one.
        name = named[1].replace("claim_jobs_of_tenant", "claim_jobs")
    else:
        first, *others = _WORD.findall(_COMMENT.sub("", text)) or ["EMPTY"]
        is_control = first in {"BEGIN", "SAVEPOINT", "RELEASE"}
        name = first if is_control else "-".join([first, *(_TABLE.findall(text) or others)[:1]])
    return name, bool(_WRITE.search(text))


@dataclass(frozen=True)
class Request:
    """What a client sends before it waits. A pipeline's name joins those of its statements."""

    data: bytes
    name: str
    writes: bool = False


@dataclass(eq=False)
class Conversation(Link):
    """One connection, as a sequence of requests and responses.

    Attributes:
        sender: the session's purpose, such as ``claim``, or ``django`` for Django's connections.
        last_name: of the latest request.
    """

    sender: str = ""
    last_name: str = ""
    in_transaction: bool = False
    is_read_only: bool = False
    is_on_standby: bool = False
    _prepared: dict[bytes, bytes] = field(default_factory=dict)
    _response: asyncio.Future | None = None

    async def read_request(self, reader):
        """Read up to a Query or a Sync. A request that only prepares a statement has no name."""
        data, statements = b"", []
        while True:
            one = await read_message(reader)
            kind, fields = one[:1], one[5:].split(b"\0", 2)
            if kind == b"p":
                # Authentication.
                self.server.write(one)
                continue
            data += one
            if kind == b"P":
                self._prepared[fields[0]] = fields[1]
            elif kind in b"BQ":
                text = self._prepared[fields[1]] if kind == b"B" else fields[0]
                statements.append(describe(text))
            if kind in b"QS":
                name = "+".join(dict(statements))
                return Request(data, name, any(writes for _, writes in statements))

    async def ask(self, data):
        """Send a request, and return the messages of its response without forwarding them."""
        self._response = asyncio.get_running_loop().create_future()
        self.server.write(data)
        return await self._response

    def answer(self, response):
        """Send messages to the client."""
        if not self.client.is_closing():
            self.client.write(b"".join(response))

    async def read_responses(self, reader):
        """Hand responses to ``ask``, and forward everything else, such as notifications."""
        response = []
        while True:
            one = await read_message(reader)
            if self._response is None or self._response.done():
                self.answer([one])
                continue
            response.append(one)
            if one.startswith(b"Z"):
                self.in_transaction = not one.endswith(b"I")
                self._response.set_result(response)
                response = []

    def close(self, error=None):
        """End the connection with an error message, or else with a reset."""
        if error is None:
            self.reset()
            return
        self.answer([error])
        self.client.close()
