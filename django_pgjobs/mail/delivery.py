"""The job that hands a queued email to the project's real backend."""

from __future__ import annotations

import smtplib
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final

import django
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.mail import get_connection
from django.core.mail.backends import smtp
from django.db.models import Func
from django.utils.module_loading import import_string
from django.views.decorators.debug import sensitive_variables

from .. import Backoff, Cancel, JobContext, job
from ..conf import get_settings
from ..models import ActiveJob
from .serialization import StoredMessage

#: In seconds. By default, Django waits forever for a server that doesn't answer.
_SMTP_TIMEOUT: Final = 60

#: The codes that reject a message. Those for wrong credentials and rate limits are left out.
_PERMANENT_SMTP: Final = frozenset(range(500, 600)) - {530, 534, 535, 538}
_PERMANENT_HTTP: Final = frozenset(range(400, 500)) - {401, 402, 403, 408, 409, 425, 429}

#: The job's last cursor. Before that, it lists the recipients that already have the message.
_DELIVERED: Final = "delivered"


class MessageRejected(Exception):
    """The mail server or the backend has permanently refused an email, so it isn't retried."""


def create_backend(mailer: str | None, **options: Any) -> Any:
    """Return the real backend: an alias in ``MAILERS``, or else ``PGJOBS["EMAIL_BACKEND"]``."""
    if django.VERSION >= (6, 1) and (mailers := getattr(settings, "MAILERS", None)):
        setting = "The 'using' option in MAILERS"
        # A job from before the project had MAILERS names none.
        mailer = mailer or mailers.get("default", {}).get("OPTIONS", {}).get("using", "default")
        if mailer not in mailers:
            raise ImproperlyConfigured(f"{setting} is {mailer!r}, but there is no such mailer.")
        path = mailers[mailer].get("BACKEND", f"{smtp.__name__}.EmailBackend")
        backend = import_string(path)(alias=mailer, **mailers[mailer].get("OPTIONS", {}) | options)
    else:
        setting = "PGJOBS['EMAIL_BACKEND']"
        backend = get_connection(get_settings().email_backend, **options)
    if hasattr(backend, "create_real_backend"):
        raise ImproperlyConfigured(f"{setting} must name a backend that delivers, not the queue.")
    if isinstance(backend, smtp.EmailBackend) and backend.timeout is None:
        backend.timeout = _SMTP_TIMEOUT
    return backend


@job(
    name="django_pgjobs.mail.send_email",
    max_attempts=60,
    backoff=Backoff(base=timedelta(seconds=2), cap=timedelta(hours=1)),
    timeout=timedelta(minutes=10),
    discard_on=MessageRejected,
    encrypt=True if get_settings().encryption_keys else None,
    redact=["content"],
    large_payload=True,
    # At the DEBUG level, an HTTP client logs what it sends.
    keep_logs="none",
)
@sensitive_variables()
def send_email(
    context: JobContext,
    *,
    recipients: list[str],
    senders: list[str],
    message_id: str,
    mailer: str | None,
    content: str | None = None,
) -> None:
    """Deliver a queued email, and delete its content. The addresses are for search and erasure."""
    if (reached := context.cursor) != _DELIVERED:
        if content is None:
            raise Cancel("This email was already delivered, and its content deleted.")
        _deliver(context, StoredMessage(content), create_backend(mailer), reached or [])
        context.save_cursor(_DELIVERED)
    row = ActiveJob.objects.using(context.database).filter(id=context.id, claims=context.claims)
    row.update(payload=Func("payload", template="%(expressions)s - 'content'"))


def _deliver(
    context: JobContext, message: StoredMessage, backend: Any, reached: list[str]
) -> None:
    try:
        # An error here says nothing about the message, so it is always retried.
        backend.open()
        if isinstance(client := getattr(backend, "connection", None), smtplib.SMTP):
            _track_recipients(context, client, reached)
        try:
            count = backend.send_messages([message])
        except Exception as error:
            if _is_permanent(error):
                raise MessageRejected(f"{type(error).__name__}: {error}") from error
            raise
        if count == 0:
            raise MessageRejected(f"{type(backend).__module__} sent nothing, and gave no reason.")
    finally:
        # A failure at QUIT must not send the message again.
        with suppress(Exception):
            backend.close()


def _track_recipients(context: JobContext, client: Any, reached: list[str]) -> None:
    """Fail if only some recipients are refused, which Django ignores, and retry only those."""
    sendmail = client.sendmail

    def send_to_rest(sender: str, addresses: list[str], *args: Any, **kwargs: Any) -> Any:
        every = [addresses] if isinstance(addresses, str) else addresses
        rest = [address for address in every if address not in reached]
        if rest and (refused := sendmail(sender, rest, *args, **kwargs)):
            context.save_cursor(reached + [one for one in rest if one not in refused])
            raise smtplib.SMTPRecipientsRefused(refused)
        return {}

    client.sendmail = send_to_rest


def _is_permanent(error: Exception) -> bool:
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        return all(code in _PERMANENT_SMTP for code, _ in error.recipients.values())
    if isinstance(error, smtplib.SMTPSenderRefused | smtplib.SMTPDataError):
        return error.smtp_code in _PERMANENT_SMTP
    return getattr(error, "status_code", None) in _PERMANENT_HTTP or type(error).__name__ in {
        "AnymailInvalidAddress",
        "AnymailRecipientsRefused",
        "AnymailSerializationError",
        "AnymailUnsupportedFeature",
    }
