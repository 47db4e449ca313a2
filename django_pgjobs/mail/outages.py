"""Which errors of a provider are no sign of an outage, so that its breaker stays closed."""

from __future__ import annotations

import re
import smtplib
from http import HTTPStatus
from typing import Final

#: The reply of an SMTP server that has too many connections or messages.
_BUSY: Final = 421

#: HTTP's client errors, except for a wrong key, an unpaid bill and a timeout. Mailgun answers 420
#: at a sending limit, and 404 to one sender's unknown domain.
_REFUSALS: Final = frozenset(range(400, 500)) - {401, 402, 408}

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


def is_throttled_or_refused(error: Exception) -> bool:
    """Return whether the provider works, but throttles, or refuses this message or its sender."""
    if isinstance(error, smtplib.SMTPRecipientsRefused | smtplib.SMTPDataError):
        return True
    if isinstance(error, smtplib.SMTPResponseException):
        return error.smtp_code == _BUSY
    if (code := ses_code(error)) is not None:
        return code in _SES_THROTTLING | _SES_REFUSED_SENDER
    status = getattr(error, "status_code", None)
    if status == HTTPStatus.FORBIDDEN:
        reply = getattr(getattr(error, "response", None), "text", "")
        return not _WRONG_KEY.search(str(reply))
    return status in _REFUSALS


def ses_code(error: Exception) -> str | None:
    """Return the code of an error from Amazon SES, or None for any other error."""
    response = getattr(error, "response", None)
    if isinstance(response, dict) and "Error" in response:
        return str(response["Error"].get("Code"))
    return None
