"""Compare what a subclass's ``message()`` rendered with what Django renders."""

from __future__ import annotations

from collections.abc import Iterable
from email.message import Message
from typing import Any


def differs_only_in_headers(custom: Message, plain: Message) -> bool:
    """Return whether ``custom`` has the content of ``plain``, and no header that signs it."""
    if any("signature" in name.lower() for name in custom):
        return False
    return _content_of(custom) == _content_of(plain)


def copy_headers(source: Message, target: Message, *, besides: Iterable[str]) -> None:
    """Give ``target`` the headers of ``source``, except those that describe its content."""
    kept = {"content-type", "content-transfer-encoding", *(name.lower() for name in besides)}
    for name in set(target):
        if name.lower() not in kept:
            del target[name]
    for name, value in source.raw_items():
        if name.lower() not in kept:
            target.set_raw(name, value)


def _content_of(message: Message) -> list[Any]:
    """Describe each part, without what differs between two renderings of the same content."""
    parts = []
    for part in message.walk():
        kind = [pair for pair in part.get_params([]) if pair[0] != "boundary"]
        headers = [] if part is message else part.items()
        headers = [pair for pair in headers if pair[0].lower() != "content-type"]
        data = part.get_payload(decode=True)
        lines = data.splitlines() if isinstance(data, bytes) else None
        parts.append((kind, headers, lines))
    return parts
