"""Alerts: notifications when a problem begins, gets worse and ends, without Prometheus."""

from __future__ import annotations

import socket
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from urllib.parse import urlencode, urljoin, urlsplit

from django.conf import settings as project
from django.urls import reverse

from .conf import get_settings

__all__ = ["Alert"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Alert:
    """The beginning, escalation or end of a problem, without job arguments or error messages.

    Attributes:
        id: identifies the incident. An alert, its escalations and its recovery share it.
        kind: the kind of problem, which is never translated.
        text: what is wrong, in one sentence. A recovery describes the problem at its worst.
        detail: what is affected, the cause and the remedy. In a recovery, the total of lost jobs
            if ``text`` counts fewer, and otherwise empty.
        is_error: False for a warning.
        database: the alias of the database, or shard, that has the problem.
        started_at: when the problem began or, if that is unknown, was first seen.
        ended_at: when it was last seen; None unless this is a recovery.
        escalated_at: when it was found to have grown or returned; None unless this reports that.
    """

    id: str
    kind: str
    text: str
    detail: str
    is_error: bool
    database: str
    started_at: datetime
    ended_at: datetime | None = None
    escalated_at: datetime | None = None

    @property
    def site(self) -> str:
        """The site's domain or, if the settings have none, the name of this machine."""
        return urlsplit(_base_url()).netloc or socket.gethostname()

    @property
    def url(self) -> str:
        """The admin's overview, which has the problem and its remedy. Empty if it is unknown."""
        base = _base_url()
        path = urlsplit(base).path.rstrip("/").removesuffix("/django_pgjobs")
        if base and not path:
            # A worker may have no admin, and a broken URLconf must not hold up an alert.
            with suppress(Exception):
                path = reverse("admin:index")
        if not (path or get_settings().alert_admin_url):
            return ""
        query = f"?{urlencode({'shard': self.database})}" if get_settings().shards else ""
        return urljoin(base, f"{path.rstrip('/')}/django_pgjobs/{query}")


def _base_url() -> str:
    hosts = (host.strip(".") for host in project.ALLOWED_HOSTS)
    # Not "*", "localhost" or an IP address, which are there for development and probes.
    domains = (f"https://{host}" for host in hosts if "." in host and host[-1].isalpha())
    return get_settings().alert_admin_url or next(domains, "")
