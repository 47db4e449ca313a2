"""``manage.py pgjobs_test_alert``: send a test alert through each configured channel."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial
from typing import Any, Final
from uuid import uuid4

import django
from django.conf import settings as project
from django.core.management.base import CommandError

from ...alerts import Alert
from ...alerts.channels import channels_of, request
from ...alerts.couriers import DEADLINE, start_call
from ...conf import get_settings
from ..shard_command import PrintingCommand

#: Django's backends for development and tests, which accept every message and deliver none.
_LOCAL_BACKENDS: Final = frozenset(
    f"django.core.mail.backends.{name}.EmailBackend"
    for name in ("console", "dummy", "filebased", "locmem")
)


class Command(PrintingCommand):
    help = "Send a test alert by signal, email and webhook, and request the heartbeat URL."
    has_json_option = False

    def handle(self, *args: Any, **options: Any) -> None:
        settings = get_settings()
        alert = Alert(
            id=uuid4().hex,
            kind="test",
            text="This is a test alert from django-pgjobs.",
            detail="Nothing is wrong. It was sent by manage.py pgjobs_test_alert.",
            is_error=False,
            database=settings.database,
            started_at=datetime.now(UTC),
        )
        sends = {name: partial(channel, alert) for name, channel in channels_of(settings).items()}
        if settings.alert_heartbeat_url:
            sends["heartbeat"] = partial(request, settings.alert_heartbeat_url)
        if not sends:
            raise CommandError(
                "No alerts are configured. Set PGJOBS['ALERT_EMAILS'] or "
                "PGJOBS['ALERT_WEBHOOK_URL'], or connect a receiver to problem_started."
            )
        if not alert.url:
            self.stderr.write("Alerts have no link to the admin. Set PGJOBS['ALERT_ADMIN_URL'].")
        failures = []
        for name, send in sends.items():
            try:
                start_call(send, settings.database).result(DEADLINE)
            except Exception as error:
                failures.append(f"{name}: {type(error).__name__}: {str(error) or 'no response'}")
            else:
                self.stdout.write(f"{name}: {_email_result() if name == 'email' else 'sent'}")
        if failures:
            raise CommandError("The test alert was not delivered. " + "; ".join(failures))


def _email_result() -> str:
    """Say what became of an email that the backend has accepted."""
    if django.VERSION >= (6, 1) and (mailers := getattr(project, "MAILERS", None)):
        setting, backend = "MAILERS['default']['BACKEND']", mailers["default"].get("BACKEND")
    else:
        setting, backend = "EMAIL_BACKEND", project.EMAIL_BACKEND
    if backend in _LOCAL_BACKENDS:
        return f"not delivered, because {setting} is {backend}. Use a backend that sends mail."
    return "sent"
