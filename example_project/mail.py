"""A local SMTP server for the demo."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from email import message_from_bytes, policy
from email.message import EmailMessage
from typing import Any, Final

from aiosmtpd.controller import Controller

from tools.machine import LOOPBACK, free_port

#: Simulates greylisting: the first message to each address in this domain is rejected.
GREYLISTED: Final = "greylisted.example"

#: Every mailbox in this domain is full.
FULL: Final = "full.example"


@dataclass
class MailCatcher:
    """An SMTP server on the loopback interface that stores every message.

    Attributes:
        port: the port it listens on.
        messages: the delivered messages, in order.
        refused: the greylisted addresses, each of which was rejected once.
    """

    port: int
    messages: list[EmailMessage] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)

    async def handle_RCPT(
        self, server: Any, session: Any, envelope: Any, address: str, options: list[str]
    ) -> str:
        """Accept a recipient, or reject it with a temporary error."""
        if address.endswith(f"@{GREYLISTED}") and address not in self.refused:
            self.refused.append(address)
            return "451 4.7.1 Greylisted, try again later"
        if address.endswith(f"@{FULL}"):
            return "452 4.2.2 The mailbox is full"
        envelope.rcpt_tos.append(address)
        return "250 2.1.5 OK"

    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:
        """Store a message."""
        self.messages.append(message_from_bytes(envelope.content, policy=policy.default))
        return "250 2.0.0 OK"


@contextmanager
def mail_catcher() -> Iterator[MailCatcher]:
    """Run a mail server."""
    catcher = MailCatcher(free_port())
    controller = Controller(catcher, hostname=LOOPBACK, port=catcher.port)
    controller.start()
    try:
        yield catcher
    finally:
        controller.stop()
