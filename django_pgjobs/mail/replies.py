"""What a provider's reply means: who has the email, and whether another attempt can help.

Only a reply about the message is final. One about the account, such as its quota, is retried.
"""

from __future__ import annotations

import re
import smtplib
from collections.abc import Iterator
from http import HTTPStatus
from traceback import walk_tb
from typing import Any, Final

from .outages import ses_code
from .rejections import Scope, is_about_account, scope_of_reply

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

_REFUSALS: Final = frozenset({"failed", "invalid", "rejected"})


def is_permanent(error: Exception) -> bool:
    """Return whether the error rejects the message itself, so that a retry can't help."""
    if isinstance(error, smtplib.SMTPSenderRefused | smtplib.SMTPDataError):
        return error.smtp_code in _PERMANENT_SMTP and not is_about_account(error.smtp_error)
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        return all(_rejects_recipient(*reply) for reply in error.recipients.values())
    response: Any = getattr(error, "response", None)
    # Amazon SES also uses HTTP 400 for throttling, so its own code decides.
    if (code := ses_code(error)) is not None:
        return code in _PERMANENT_SES and not is_about_account(
            response["Error"].get("Message", "")
        )
    if getattr(error, "status_code", None) in _PERMANENT_HTTP:
        return not is_about_account(getattr(response, "text", ""))
    return type(error).__name__ in _PERMANENT_ERROR_NAMES


def _rejects_recipient(code: int, reply: bytes) -> bool:
    # The account that a reply speaks of may be the recipient's.
    if scope_of_reply(reply) is Scope.ANY_MAIL and is_about_account(reply):
        return False
    # Here, 552 means too many recipients (RFC 5321, section 4.5.3.1.10).
    return code in _PERMANENT_SMTP - {552}


def read_statuses(message: Any, backend: Any) -> tuple[list[str], dict[str, str]]:
    """Return the recipients that an API has accepted, and the statuses of the others."""
    # django-ses adds this entry once SES has the message.
    if "message_id" in message.changed_headers():
        return message.addresses(), {}
    statuses = getattr(getattr(message, "anymail_status", None), "recipients", {})
    response = _response_to(message)
    is_lenient = getattr(backend, "ignore_recipient_status", False)
    refusals = {"failed"} if is_lenient else set(_REFUSALS)
    if not is_lenient and _UNNAMED_REJECTIONS.search(str(getattr(response, "text", ""))):
        refusals.add("unknown")
    # Postmark refuses a whole message for one malformed address, and names only that address.
    # So after any failure, an unknown status needs a message ID to count as accepted.
    has_failure = not getattr(response, "ok", True) or any(
        entry.status in _REFUSALS for entry in statuses.values()
    )
    refused = {
        address: entry.status
        for address, entry in statuses.items()
        if entry.status in refusals
        or (has_failure and entry.status == "unknown" and not entry.message_id)
    }
    return [address for address in statuses if address not in refused], refused


def is_unanswered(message: Any, error: Exception) -> bool:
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
