"""``manage.py pgjobs_test_alert``: send a test alert through each configured channel."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final
from uuid import uuid4

from django.core import mail
from django.core.management.base import CommandError
from django.db import connections

from ...alerts import Alert
from ...alerts.channels import channels_of, request
from ...alerts.senders import DEADLINE, start_call
from ...conf import get_settings, get_shards
from ..shard_command import PrintingCommand

#: Django's backends for development and tests, which accept every message and deliver none.
_LOCAL_BACKENDS: Final = frozenset(
    f"django.core.mail.backends.{name}.EmailBackend"
    for name in ("console", "dummy", "filebased", "locmem")
)

#: The backends that are known to deliver before they return.
_DELIVERING_BACKENDS: Final = ("django.core.mail.backends.smtp.", "anymail.", "django_ses.")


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
        sends: dict[str, Callable[[], object]] = {
            name: partial(channel, alert) for name, channel in channels_of(settings).items()
        }
        if settings.alert_heartbeat_url:
            sends["heartbeat"] = partial(request, settings.alert_heartbeat_url)
        if not sends:
            admins = " Alerts go to ADMINS only if DEBUG is off." if settings.alert_admins else ""
            raise CommandError(
                "No alerts are configured. Set PGJOBS['ALERT_EMAILS'] or "
                f"PGJOBS['ALERT_WEBHOOK_URL'], or connect a receiver to problem_started.{admins}"
            )
        if not alert.url:
            self.stderr.write("Alerts have no link to the admin. Set PGJOBS['ALERT_ADMIN_URL'].")
        failures = []
        for name, send in sends.items():
            enqueues: list[str] = []
            try:
                start_call(partial(_watch, send, enqueues), settings.database).result(DEADLINE)
            except Exception as error:
                failures.append(f"{name}: {type(error).__name__}: {str(error) or 'no response'}")
            else:
                result = _email_result(has_enqueued=bool(enqueues)) if name == "email" else "sent"
                self.stdout.write(f"{name}: {result}")
        if failures:
            raise CommandError("The test alert was not delivered. " + "; ".join(failures))


def _watch(send: Callable[[], object], enqueues: list[str]) -> None:
    """Call ``send``, and collect the statements with which it enqueues jobs."""

    def note(execute: Callable[..., Any], sql: Any, *args: Any) -> Any:
        if "enqueue" in str(sql):
            enqueues.append(sql)
        return execute(sql, *args)

    with ExitStack() as stack:
        for alias in get_shards():
            stack.enter_context(connections[alias].execute_wrapper(note))
        send()


def _email_result(*, has_enqueued: bool) -> str:
    """Say what became of an email that the backend has accepted."""
    mailers = getattr(mail, "mailers", None)
    backend: Any = mail.get_connection() if mailers is None else mailers.default
    if hasattr(backend, "create_real_backend"):
        backend = backend.create_real_backend()
    path = f"{type(backend).__module__}.{type(backend).__qualname__}"
    if path in _LOCAL_BACKENDS:
        return f"not delivered, because the backend is {path}. Use a backend that sends mail."
    if path.startswith(_DELIVERING_BACKENDS):
        return "sent"
    advice = "Use django_pgjobs.mail.EmailBackend, which sends alerts directly."
    if has_enqueued:
        return f"not delivered, because {path} enqueued a job, which needs a worker. {advice}"
    return f"sent to {path}. If that backend only queues mail, alerts can get stuck. {advice}"
