"""Validation of the settings for alerts, where a mistake would only show during an incident."""

from __future__ import annotations

import logging
import re
from datetime import timedelta
from email.utils import parseaddr
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from django.core.exceptions import ImproperlyConfigured

if TYPE_CHECKING:
    from .values import PgJobsSettings

logger: Final = logging.getLogger("django_pgjobs")

_ADDRESS: Final = re.compile(r"[^@\s,;]+@[^@\s,;]+")

_SHORTEST_INTERVAL: Final = timedelta(milliseconds=100)
_LONGEST_INTERVAL: Final = timedelta(hours=1)


def check_alerts(values: PgJobsSettings) -> None:
    """Raise ``ImproperlyConfigured`` for an address, a URL or an interval that can't work."""
    emails: object = values.alert_emails
    if not (isinstance(emails, tuple) and all(map(_is_address, emails))):
        raise ImproperlyConfigured(
            "PGJOBS['ALERT_EMAILS'] must be a list of email addresses, such as "
            f"['ops@example.com'], not {emails!r}."
        )
    # Only warnings, because a site that has started with such a value must keep starting.
    if any("mailto:" in address.lower() for address in values.alert_emails):
        logger.warning("PGJOBS['ALERT_EMAILS'] takes plain addresses. Remove 'mailto:'.")
    for key, url in (
        ("ALERT_WEBHOOK_URL", values.alert_webhook_url),
        ("ALERT_HEARTBEAT_URL", values.alert_heartbeat_url),
        ("ALERT_ADMIN_URL", values.alert_admin_url),
    ):
        if re.search("[,;|]https?://", str(url)):
            logger.warning("PGJOBS[%r] seems to list several URLs, but is read as one.", key)
        if url and not _is_url(url):
            # Not quoted, because such a URL is a secret.
            raise ImproperlyConfigured(
                f"PGJOBS[{key!r}] must be one ASCII URL that starts with https:// or http://, "
                "without spaces, a user name or a password."
            )
    if not _SHORTEST_INTERVAL <= values.alert_interval <= _LONGEST_INTERVAL:
        raise ImproperlyConfigured(
            "PGJOBS['ALERT_INTERVAL'] must be between 0.1 seconds and an hour, not "
            f"{values.alert_interval}."
        )


def _is_address(value: object) -> bool:
    return (
        isinstance(value, str)
        and value.isprintable()
        and bool(_ADDRESS.fullmatch(parseaddr(value)[1]))
    )


def _is_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        has_host = parts.hostname and parts.port != 0 and "@" not in parts.netloc
    except ValueError:
        return False
    return bool(has_host and parts.scheme in {"http", "https"} and re.fullmatch("[!-~]+", url))
