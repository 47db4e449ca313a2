"""``manage.py pgjobs_test_alert``: send a test alert through each configured channel.

A *channel* is a way to send alerts: a Django signal, email or a webhook. The *heartbeat URL*
belongs to an outside monitor, which raises an alarm when the requests stop. It has nothing to do
with a worker's heartbeat.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final
from uuid import uuid4

from django.core import mail
from django.core.management.base import CommandError
from django.db import connections

from ...alerts import Alert
from ...conf import get_settings, get_shards
from ...monitoring.alerts.channels import (
    Channel,
    configured_channels,
    list_problem_channels,
    request,
)
from ...monitoring.alerts.senders import DEADLINE, call_in_thread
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
        channels = configured_channels(settings)
        heartbeat_url = settings.alert_heartbeat_url
        if not (channels or heartbeat_url):
            admins = " Alerts go to ADMINS only if DEBUG is off." if settings.alert_admins else ""
            raise CommandError(
                "No alerts are configured. Set PGJOBS['ALERT_EMAILS'] or "
                f"PGJOBS['ALERT_WEBHOOK_URL'], or connect a receiver to problem_started.{admins}"
            )
        if not alert.url:
            self.stderr.write("Alerts have no link to the admin. Set PGJOBS['ALERT_ADMIN_URL'].")
        failures: list[str] = []
        # The channels that can report a problem. If there are any, the heartbeat URL is requested
        # only after a channel has delivered the alert.
        problem_channels = list_problem_channels(channels)
        may_send_heartbeat = not problem_channels
        for name, channel in channels.items():
            with _noting_failure(name, failures):
                is_delivered, has_enqueued = _send(channel, alert)
                may_send_heartbeat = may_send_heartbeat or is_delivered
                result = _email_result(has_enqueued=has_enqueued) if name == "email" else "sent"
                if name in problem_channels and not is_delivered:
                    result = "not delivered, because every receiver raised an exception."
                self.stdout.write(f"{name}: {result}")
        if heartbeat_url:
            with _noting_failure("heartbeat", failures):
                result = _send_heartbeat(
                    heartbeat_url, settings.database, may_send_heartbeat=may_send_heartbeat
                )
                self.stdout.write(f"heartbeat: {result}")
        if failures:
            raise CommandError("The test alert was not delivered. " + "; ".join(failures))


@contextmanager
def _noting_failure(name: str, failures: list[str]) -> Generator[None]:
    try:
        yield
    except Exception as error:
        failures.append(f"{name}: {type(error).__name__}: {str(error) or 'no response'}")


def _send(channel: Channel, alert: Alert) -> tuple[bool, bool]:
    """Send an alert. Return whether anyone got it, and whether the channel enqueued a job."""
    results: list[bool] = []
    enqueues: list[str] = []

    def watch_for_enqueue(execute: Callable[..., Any], sql: Any, *args: Any) -> Any:
        """Watch the channel's SQL for an enqueue, which means that the alert needs a worker."""
        if "enqueue" in str(sql):
            enqueues.append(sql)
        return execute(sql, *args)

    def send() -> None:
        with ExitStack() as stack:
            for alias in get_shards():
                stack.enter_context(connections[alias].execute_wrapper(watch_for_enqueue))
            results.append(channel(alert))

    call_in_thread(send, alert.database).result(DEADLINE)
    return any(results), bool(enqueues)


def _send_heartbeat(url: str, database: str, *, may_send_heartbeat: bool) -> str:
    """Request the heartbeat URL unless alerts reach no one, as in production. Return a status."""
    if not may_send_heartbeat:
        return (
            "not requested, because no channel has delivered the alert. "
            "The monitor would show a recovery while alerts reach no one."
        )
    call_in_thread(partial(request, url), database).result(DEADLINE)
    return "sent"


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
