"""Permanent refusals of an email: whether they are about its recipient, or may affect all mail."""

from __future__ import annotations

import re
import smtplib
from collections.abc import Iterable
from enum import IntEnum, auto
from typing import Final

from ..schema.mail_names import REFUSED_MAIL, REFUSED_RECIPIENT, UNKNOWN_ADDRESS

#: An enhanced status code (RFC 3463), and those for a bad mailbox, domain or address syntax.
_STATUS: Final = re.compile(r"(?<![\d.])5\.\d\.\d+(?!\.?\d)")
_BAD_ADDRESS: Final = frozenset({"5.1.1", "5.1.2", "5.1.3", "5.1.6", "5.1.10"})

#: Some servers, such as Exim, send no enhanced status code, only words like these.
_UNKNOWN_USER: Final = re.compile(
    r"(no such|unknown) (user|mailbox|recipient)|user unknown|unroute?able address"
)

#: Many servers refuse a sender only in their reply to a recipient. These words give that away.
_ABOUT_SENDER: Final = re.compile(r"\b(sender|sending|relay|authenticat|suspended)")

#: Providers report an account's limit or suspension with the same codes as a bad message, so only
#: the words tell. Gmail's daily limit is 5.4.5.
_ABOUT_ACCOUNT: Final = re.compile(
    r"\b(your|this|trial) account|\baccount (\w+ ){0,2}suspended|not allowed to send|\bcredits\b"
    r"|(sending|submission|email|daily|usage|overage|rate) ?(quota|limit)|\b5\.4\.5 "
)

_ADDRESS: Final = re.compile(r"[^\s\"]+@[^\s\"]+")

#: How many characters of a reply are searched. An API may echo the whole message.
_LONGEST_REPLY: Final = 2000


class Scope(IntEnum):
    """What a refusal may apply to, the narrowest first."""

    UNKNOWN_ADDRESS = auto()
    RECIPIENT = auto()
    ANY_MAIL = auto()


FINGERPRINTS: Final = {
    Scope.UNKNOWN_ADDRESS: UNKNOWN_ADDRESS,
    Scope.RECIPIENT: REFUSED_RECIPIENT,
    Scope.ANY_MAIL: REFUSED_MAIL,
}


def scope_of_error(error: Exception) -> Scope:
    """Return the widest scope among the refusals that a backend has raised."""
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        replies = (reply for _code, reply in error.recipients.values())
        return max(map(scope_of_reply, replies), default=Scope.ANY_MAIL)
    # Only the message says which field Anymail couldn't parse.
    if type(error).__name__ == "AnymailInvalidAddress" and re.search("`(to|b?cc)`", str(error)):
        return Scope.UNKNOWN_ADDRESS
    return Scope.ANY_MAIL


def scope_of_statuses(statuses: Iterable[str]) -> Scope:
    """Return the widest scope among Anymail's statuses of refused recipients."""
    scopes = {"invalid": Scope.UNKNOWN_ADDRESS, "rejected": Scope.RECIPIENT}
    return max(scopes.get(status, Scope.ANY_MAIL) for status in statuses)


def is_about_account(reply: bytes | str) -> bool:
    """Return whether a reply speaks of the account's state or limits."""
    return bool(_ABOUT_ACCOUNT.search(_words_of(reply)))


def _words_of(reply: bytes | str) -> str:
    """Return a reply in lowercase, and without addresses, which may contain any word."""
    text = reply.decode(errors="replace") if isinstance(reply, bytes) else str(reply)
    return _ADDRESS.sub("", text[:_LONGEST_REPLY]).lower()


def scope_of_reply(reply: bytes | str) -> Scope:
    """Return what an SMTP server's refusal of a recipient may apply to."""
    text = _words_of(reply)
    status = next(iter(_STATUS.findall(text)), "")
    if status in _BAD_ADDRESS and "sender" not in text:
        return Scope.UNKNOWN_ADDRESS
    # 5.2 is about the mailbox, which may be full or disabled, and 5.0 says nothing.
    if _ABOUT_SENDER.search(text) or (status and not status.startswith(("5.0.", "5.2."))):
        return Scope.ANY_MAIL
    return Scope.UNKNOWN_ADDRESS if _UNKNOWN_USER.search(text) else Scope.RECIPIENT
