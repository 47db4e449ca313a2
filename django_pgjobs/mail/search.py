"""Decode a queued email for the search of an erasure."""

from __future__ import annotations

from collections.abc import Iterator
from email.message import Message
from typing import Any

from .serialization import StoredMessage


def read_content(content: str) -> list[Any]:
    """Return an email's attributes, such as its subject and template data, and its texts.

    The MIME headers are left out, because a number could match a date or a boundary by chance.
    """
    message = StoredMessage(content)
    attributes = {name: value for name, value in vars(message).items() if name[0] != "_"}
    # A class with its own message() may have rendered more, or have encrypted the attachments.
    parts = [*attributes.pop("attachments"), message.message()]
    return [*attributes.values(), *(text for part in parts for text in _read_texts(part))]


def _read_texts(part: Any) -> Iterator[Any]:
    """Yield the file names and the texts in an attachment or a MIME message."""
    if isinstance(part, Message):
        for inner in part.walk():
            yield inner.get_filename()
            if isinstance(data := inner.get_payload(decode=True), bytes):
                yield _decode(data, inner.get_content_charset() or "utf-8")
    elif isinstance(part, tuple):
        yield from (text for element in part for text in _read_texts(element))
    else:
        yield _decode(part, "utf-8") if isinstance(part, bytes) else part


def _decode(data: bytes, charset: str) -> str | None:
    """Return data as text. Binary data has none, or a short number would match by chance."""
    try:
        text = data.decode(charset, errors="replace")
    except LookupError:
        text = data.decode(errors="replace")
    return None if "\0" in text else text
