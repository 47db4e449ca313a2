"""The ways to deliver an alert: signal, email and webhook. None of them uses the queue."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from html import escape
from textwrap import shorten
from typing import Any, Final
from urllib.error import HTTPError
from urllib.request import HTTPRedirectHandler, Request, build_opener

from django.conf import settings as project
from django.core.mail import EmailMessage

from ... import signals
from ...adapters.django_tests import is_test_run
from ...alerts import Alert
from ...conf import PgJobsSettings, get_settings
from ...utils.translation import gettext as _
from ..durations import duration

#: Delivers an alert and returns whether anyone got it. Raises any exception to be retried.
Channel = Callable[[Alert], bool]

#: The timeout of each step of an HTTP request, in seconds.
_HTTP_TIMEOUT: Final = 10

_LONGEST_SUBJECT: Final = 200

#: What starts a mention or a link's target in a chat that reads Markdown. A zero-width space after
#: it keeps a customer's name from becoming either.
_CHAT_MARKUP: Final = re.compile(r"(?<![^\W_])@(?=\w)|\](?=\()")


def configured_channels(settings: PgJobsSettings) -> dict[str, Channel]:
    """Return the channels that the project uses, by name. Without any, alerts aren't set up."""
    has_receivers = signals.problem_started.receivers or signals.problem_ended.receivers
    emails: Sequence[str] = settings.alert_emails
    if settings.alert_admins and not (emails or settings.alert_webhook_url or has_receivers):
        emails = _admins()
    candidates = (
        ("signal", _send_signal, has_receivers),
        ("email", partial(_send_email, emails), emails),
        ("webhook", _post_webhook, settings.alert_webhook_url),
    )
    return {name: channel for name, channel, is_used in candidates if is_used}


def list_problem_channels(channels: Iterable[str]) -> list[str]:
    """Return the channels that can report a problem. A receiver of recoveries alone can't."""
    return [name for name in channels if name != "signal" or signals.problem_started.receivers]


def _admins() -> list[str]:
    """Return the addresses in ``ADMINS``, except in development and in tests."""
    # Test runners turn DEBUG off.
    if project.DEBUG or is_test_run():
        return []
    # Before Django 6.0, each is a pair of a name and an address.
    admins: Sequence[str | Sequence[str]] = project.ADMINS
    addresses = [admin[-1] if isinstance(admin, list | tuple) else admin for admin in admins]
    return [str(address) for address in addresses if address]


def _send_signal(alert: Alert) -> bool:
    signal = signals.problem_ended if alert.ended_at else signals.problem_started
    responses = signal.send_robust(Alert, alert=alert)
    return any(not isinstance(response, Exception) for _receiver, response in responses)


def _send_email(recipients: Sequence[str], alert: Alert) -> bool:
    title, body = _compose_message(alert)
    # shorten() also removes line breaks, which a header must not have.
    subject = shorten(title, _LONGEST_SUBJECT, placeholder=" …")
    message = EmailMessage(
        f"{project.EMAIL_SUBJECT_PREFIX}{subject} ({alert.site})",
        f"{title}\n\n{body}\n\n{alert.url or alert.site}\n",
        project.SERVER_EMAIL,
        recipients,
    )
    message.bypass_queue = True  # type: ignore[attr-defined]
    message.send()
    return True


def _post_webhook(alert: Alert) -> bool:
    title, body = (_CHAT_MARKUP.sub("\\g<0>\u200b", part) for part in _compose_message(alert))
    # Slack reads <…> as a link or a mention.
    text = escape(f"{title} ({alert.site})\n{body}\n{alert.url}".rstrip(), quote=False)
    request(str(get_settings().alert_webhook_url), json.dumps({"text": text}).encode())
    return True


def _compose_message(alert: Alert) -> tuple[str, str]:
    """Return the title and the body of a message."""
    text = f"{alert.database}: {alert.text}" if get_settings().shards else alert.text
    if alert.ended_at:
        lasted = _("It lasted %(time)s.") % {"time": duration(alert.ended_at - alert.started_at)}
        return _("Resolved: %(problem)s") % {"problem": text}, f"{lasted} {alert.detail}".rstrip()
    title = _("Error: %(problem)s") if alert.is_error else _("Warning: %(problem)s")
    return title % {"problem": text}, alert.detail


class _NoRedirects(HTTPRedirectHandler):
    """A redirected POST would become a GET, and succeed without its message."""

    def redirect_request(self, *args: Any, **kwargs: Any) -> None:
        return None


def request(url: str, body: bytes | None = None) -> None:
    """POST a JSON body to a URL, or GET it.

    Raises:
        OSError: the request failed. The message doesn't have the URL, which is a secret.
    """
    headers = {"User-Agent": "django-pgjobs", "Content-Type": "application/json"}
    # The settings only allow http and https.
    prepared = Request(url, body, headers)  # noqa: S310
    try:
        build_opener(_NoRedirects).open(prepared, timeout=_HTTP_TIMEOUT).close()
    except HTTPError as error:
        error.close()
        raise
