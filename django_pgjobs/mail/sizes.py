"""Refuse an oversized email before rendering it, which takes several times its size in memory."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from email.message import Message
from typing import Any, Final

from django.core.mail import EmailMessage
from django.utils.functional import Promise

from ..exceptions import InvalidPayload, PayloadTooLarge

MAX_RECIPIENTS: Final = 10_000

#: For the body and the attachments together, before compression.
MAX_CONTENT_BYTES: Final = 50 * 2**20

#: How much content ``check_size`` compresses at once.
_PIECE_SIZE: Final = 2**20


def check_limits(message: EmailMessage, stored_limit: int) -> None:
    """Raise if there are too many recipients, or too much content however well it compresses."""
    if (count := len(message.recipients())) > MAX_RECIPIENTS:
        raise InvalidPayload(
            f"The email has {count:,} recipients, but the limit is {MAX_RECIPIENTS:,}. "
            "Send several emails.",
            argument="recipients",
        )
    limit = max(MAX_CONTENT_BYTES, stored_limit)
    if (size := sum(map(len, _read_contents(message)))) > limit:
        raise PayloadTooLarge(
            f"The email's body and attachments have {size:,} bytes, but the limit is {limit:,}. "
            "Send a link instead of an attachment.",
            size=size,
            limit=limit,
        )


def check_size(message: EmailMessage, limit: int) -> None:
    """Raise PayloadTooLarge if the content can't fit, even when compressed."""
    contents = list(_read_contents(message))
    if sum(map(len, contents)) <= limit:
        return
    compressor = zlib.compressobj(level=1)
    size = 0
    for content in contents:
        for start in range(0, len(content), _PIECE_SIZE):
            size += len(compressor.compress(content[start : start + _PIECE_SIZE]))
            if size > limit:
                raise PayloadTooLarge("The email is too large.", size=size, limit=limit)


def _read_contents(part: Any) -> Iterator[bytes]:
    """Yield the bodies and attachments of a message or of a part, also of attached messages."""
    if isinstance(part, bytes | bytearray | memoryview):
        yield bytes(part)
    elif isinstance(part, str | Promise):
        yield str(part).encode(errors="replace")
    elif isinstance(part, Message):
        for leaf in part.walk():
            yield from _read_contents(leaf.get_payload(decode=True))
    elif isinstance(part, EmailMessage):
        yield from _read_contents(part.body)
        for content, *_ in getattr(part, "alternatives", ()):
            yield from _read_contents(content)
        # An attachment is a MIME part, or (filename, content, mimetype).
        for attached in part.attachments:
            yield from _read_contents(
                attached[1] if isinstance(attached, tuple | list) else attached
            )
