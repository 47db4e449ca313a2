"""What a provider's reply means: who has the email, and whether another attempt can help.

Only a reply about the message is final. One about the account, such as its quota, is retried.
"""

from __future__ import annotations

import re
import smtplib
from collections.abc import Iterable, Iterator
from enum import IntEnum, auto
from http import HTTPStatus
from traceback import walk_tb
from typing import Any, Final

from ..schema.mail_names import REFUSED_MAIL, REFUSED_RECIPIENT, UNKNOWN_ADDRESS

#: The codes that can reject a message. SMTP's codes for wrong credentials are left out.
_PERMANENT_SMTP: Final = frozenset(range(500, 600)) - {530, 534, 535, 538}
_PERMANENT_HTTP: Final = frozenset({400, 413, 422})
_PERMANENT_SES: Final = frozenset({"MessageRejected", "BadRequestException"})

#: The names of the exception classes that reject a message: Anymail's, and our own.
_PERMANENT_ERROR_NAMES: Final = frozenset(
    {
        "AnymailInvalidAddress",
        "AnymailRecipientsRefused",
        "AnymailSerializationError",
        "AnymailUnsupportedFeature",
        "InvalidPayload",
        "DroppedAttribute",
    }
)

#: A gateway passed the request on, and gave up waiting for the reply. 524 is Cloudflare's code.
_GATEWAY_TIMEOUTS: Final = frozenset({504, 524})

#: In the names of the errors that HTTP clients raise for a reply that is late or broken.
_BROKEN_REPLY: Final = re.compile(r"ReadTimeout|ProtocolError|ContentDecodingError")

#: SparkPost says how many recipients it has rejected, but not which.
_UNNAMED_REJECTIONS: Final = re.compile(r'"total_rejected_recipients":\s*[1-9]')

_REFUSED_STATUSES: Final = frozenset({"failed", "invalid", "rejected"})

#: The reply of an SMTP server that has too many connections or messages.
_BUSY: Final = 421

#: HTTP's client errors, except for a wrong key, an unpaid bill and a timeout. Mailgun answers 420
#: at a sending limit, and 404 to one sender's unknown domain.
_REFUSING_HTTP: Final = frozenset(range(400, 500)) - {401, 402, 408}

#: Amazon SES answers HTTP 400 to throttling, and 403 to a wrong key as well as to a refused
#: sender. Only the error code tells these apart.
_SES_THROTTLING: Final = frozenset(
    {"Throttling", "ThrottlingException", "TooManyRequestsException", "LimitExceededException"}
)
_SES_REFUSED_SENDER: Final = frozenset(
    {
        "AccessDenied",
        "AccessDeniedException",
        "MailFromDomainNotVerifiedException",
        "MessageRejected",
    }
)

#: Resend answers 403 to a wrong key as well as to a refused sender.
_WRONG_KEY: Final = re.compile(r"invalid.api.key|api key is invalid", re.IGNORECASE)

#: An enhanced status code (RFC 3463), and those for a bad mailbox, domain or address syntax.
_STATUS: Final = re.compile(r"(?<![\d.])5\.\d\.\d+(?!\.?\d)")
_BAD_ADDRESS: Final = frozenset({"5.1.1", "5.1.2", "5.1.3", "5.1.6", "5.1.10"})

#: The codes for a sender's address with bad syntax, and for a message that is too large.
_BAD_MESSAGE: Final = frozenset({"5.1.7", "5.2.3", "5.3.4"})
_TOO_LARGE: Final = 552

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
    """What a permanent refusal may apply to, from one recipient to all mail."""

    UNKNOWN_ADDRESS = auto()
    RECIPIENT = auto()
    ANY_MAIL = auto()


FINGERPRINTS: Final = {
    Scope.UNKNOWN_ADDRESS: UNKNOWN_ADDRESS,
    Scope.RECIPIENT: REFUSED_RECIPIENT,
    Scope.ANY_MAIL: REFUSED_MAIL,
}


def is_permanent(error: BaseException) -> bool:
    """Return whether the error rejects the message itself, so that a retry can't help."""
    if isinstance(error, smtplib.SMTPSenderRefused | smtplib.SMTPDataError):
        return _blames_message(error.smtp_code, error.smtp_error)
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        return all(_rejects_recipient(*reply) for reply in error.recipients.values())
    response: Any = getattr(error, "response", None)
    # Amazon SES also uses HTTP 400 for throttling, so its own code decides.
    if (code := _ses_code(error)) is not None:
        return code in _PERMANENT_SES and not _is_about_account(
            response["Error"].get("Message", "")
        )
    if getattr(error, "status_code", None) in _PERMANENT_HTTP:
        return not _is_about_account(getattr(response, "text", ""))
    return type(error).__name__ in _PERMANENT_ERROR_NAMES


def _blames_message(code: int, reply: bytes | str) -> bool:
    """Return whether a reply to MAIL FROM or DATA is about the message's size, form or address.

    Any other may be about the sender's limits, which each provider reports in its own words.
    """
    if code not in _PERMANENT_SMTP or _is_about_account(reply):
        return False
    if status := _read_status(reply):
        return status in _BAD_MESSAGE or status.startswith("5.6.") or _is_unknown_address(reply)
    return code == _TOO_LARGE or _is_unknown_address(reply)


def _is_unknown_address(reply: bytes | str) -> bool:
    return _scope_of_reply(reply) is Scope.UNKNOWN_ADDRESS


def _read_status(reply: bytes | str) -> str:
    """Return a reply's enhanced status code, or an empty string."""
    return str(next(iter(_STATUS.findall(_words_of(reply))), ""))


def _rejects_recipient(code: int, reply: bytes) -> bool:
    # The account that a reply speaks of may be the recipient's.
    if _scope_of_reply(reply) is Scope.ANY_MAIL and _is_about_account(reply):
        return False
    # Here, 552 means too many recipients (RFC 5321, section 4.5.3.1.10).
    return code in _PERMANENT_SMTP - {552}


def scope_of_error(error: BaseException) -> Scope:
    """Return the widest scope among the refusals that a backend has raised."""
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        replies = (reply for _code, reply in error.recipients.values())
        return max(map(_scope_of_reply, replies), default=Scope.ANY_MAIL)
    # Only the message says which field Anymail couldn't parse.
    if type(error).__name__ == "AnymailInvalidAddress" and re.search("`(to|b?cc)`", str(error)):
        return Scope.UNKNOWN_ADDRESS
    return Scope.ANY_MAIL


def scope_of_statuses(statuses: Iterable[str]) -> Scope:
    """Return the widest scope among Anymail's statuses of refused recipients."""
    scopes = {"invalid": Scope.UNKNOWN_ADDRESS, "rejected": Scope.RECIPIENT}
    return max(scopes.get(status, Scope.ANY_MAIL) for status in statuses)


def _scope_of_reply(reply: bytes | str) -> Scope:
    """Return what an SMTP server's refusal of a recipient may apply to."""
    text = _words_of(reply)
    status = _read_status(reply)
    if status in _BAD_ADDRESS and "sender" not in text:
        return Scope.UNKNOWN_ADDRESS
    # 5.2 is about the mailbox, which may be full or disabled, and 5.0 says nothing.
    if _ABOUT_SENDER.search(text) or (status and not status.startswith(("5.0.", "5.2."))):
        return Scope.ANY_MAIL
    return Scope.UNKNOWN_ADDRESS if _UNKNOWN_USER.search(text) else Scope.RECIPIENT


def _is_about_account(reply: bytes | str) -> bool:
    """Return whether a reply speaks of the account's state or limits."""
    return bool(_ABOUT_ACCOUNT.search(_words_of(reply)))


def _words_of(reply: bytes | str) -> str:
    """Return a reply in lowercase, and without addresses, which may contain any word."""
    text = reply.decode(errors="replace") if isinstance(reply, bytes) else str(reply)
    return _ADDRESS.sub("", text[:_LONGEST_REPLY]).lower()


def is_throttled_or_refused(error: BaseException) -> bool:
    """Return whether the provider works, but throttles, or refuses this message or its sender.

    That is no sign of an outage, so its breaker stays closed.
    """
    if isinstance(error, smtplib.SMTPRecipientsRefused | smtplib.SMTPDataError):
        return True
    if isinstance(error, smtplib.SMTPResponseException):
        return error.smtp_code == _BUSY
    if (code := _ses_code(error)) is not None:
        return code in _SES_THROTTLING | _SES_REFUSED_SENDER
    status = getattr(error, "status_code", None)
    if status == HTTPStatus.FORBIDDEN:
        reply = getattr(getattr(error, "response", None), "text", "")
        return not _WRONG_KEY.search(str(reply))
    return status in _REFUSING_HTTP


def read_statuses(message: Any, backend: Any) -> tuple[list[str], dict[str, str]]:
    """Return the recipients that an API has accepted, and the statuses of the others."""
    # django-ses adds this entry once SES has the message.
    if "message_id" in message.changed_headers():
        return message.addresses(), {}
    statuses = getattr(getattr(message, "anymail_status", None), "recipients", {})
    response = _response_to(message)
    is_lenient = getattr(backend, "ignore_recipient_status", False)
    refusals = {"failed"} if is_lenient else set(_REFUSED_STATUSES)
    if not is_lenient and _UNNAMED_REJECTIONS.search(str(getattr(response, "text", ""))):
        refusals.add("unknown")
    # Postmark refuses a whole message for one malformed address, and names only that address.
    # So after any failure, an unknown status needs a message ID to count as accepted.
    has_failure = not getattr(response, "ok", True) or any(
        entry.status in _REFUSED_STATUSES for entry in statuses.values()
    )
    refused = {
        address: entry.status
        for address, entry in statuses.items()
        if entry.status in refusals
        or (has_failure and entry.status == "unknown" and not entry.message_id)
    }
    return [address for address in statuses if address not in refused], refused


def is_unanswered(message: Any, error: BaseException) -> bool:
    """Return whether an API may have the message: its reply was late, cut off or unreadable."""
    response = _response_to(message)
    if getattr(response, "ok", False) or _ses_status(response) == HTTPStatus.OK:
        return True
    status = getattr(error, "status_code", None) or _ses_status(getattr(error, "response", None))
    if status in _GATEWAY_TIMEOUTS:
        return True
    # A client raises the same errors for a TLS handshake as for a reply. Only the place differs.
    causes = list(_walk_causes(error))
    functions = {
        frame.f_code.co_name for cause in causes for frame, _ in walk_tb(cause.__traceback__)
    }
    if "getresponse" in functions:
        return True
    classes = (kind.__name__ for cause in causes for kind in type(cause).__mro__)
    return "connect" not in functions and any(map(_BROKEN_REPLY.search, classes))


def disable_client_retries(backend: Any) -> None:
    """Keep Anymail's boto3 client from sending uncounted copies, unless the site has set that."""
    config: Any = getattr(backend, "client_params", {}).get("config")
    if getattr(config, "retries", True) is None:
        config.retries = {"total_max_attempts": 1}


def _response_to(message: Any) -> Any:
    return getattr(getattr(message, "anymail_status", None), "esp_response", None)


def _ses_code(error: BaseException) -> str | None:
    """Return the code of an error from Amazon SES, or None for any other error."""
    response = getattr(error, "response", None)
    if isinstance(response, dict) and "Error" in response:
        return str(response["Error"].get("Code"))
    return None


def _ses_status(response: Any) -> Any:
    """Return the HTTP status in a response of boto3, or None for any other."""
    metadata = response.get("ResponseMetadata", {}) if isinstance(response, dict) else {}
    return metadata.get("HTTPStatusCode")


def _walk_causes(error: BaseException | None) -> Iterator[BaseException]:
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__cause__ or error.__context__
